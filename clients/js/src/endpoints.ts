import { errorOf, QuorateError } from "./errors.js";
import { addressesOf } from "./platform.js";
import { Deadline } from "./time.js";

export type Fetch = (url: string, init: RequestInit) => Promise<Response>;

/** A browser must not cache, follow a redirect that turns a write into a read, or ask for a password. */
export const plainRequest: RequestInit = { cache: "no-store", redirect: "manual", credentials: "omit" };

/** A node. */
export class Endpoint {
  readonly url: string;
  /** After a failure, other nodes are preferred until this time. */
  asideUntil = 0;
  /** How many idle connections fetch may have to the node. */
  idle = 0;
  /** The id of the cluster that the node named last. */
  cluster: string | undefined;

  /** name is the given endpoint of whose host this is one address. */
  constructor(address: string, readonly name?: Endpoint) {
    const text = `${address}`.trim(), full = text.includes("://") ? text : `http://${text}`;
    if (typeof address !== "string" || !/^https?:\/\/[^/?#@\s]+\/?$/i.test(full)) {
      throw new TypeError(`endpoint "${text}": want http(s)://host:port`);
    }
    this.url = new URL(full).origin;
  }

  setAside(ms: number): void {
    this.asideUntil = performance.now() + ms;
  }
}

/** The nodes of a client, and the cluster that they belong to. */
export class Endpoints {
  all: Endpoint[];
  cluster: string | undefined;
  /** Describes the endpoints that belong to different clusters, if there are any. */
  private mixed = "";
  private surveyDue: number;
  private surveying: Promise<void> | undefined;
  private adopted = -Infinity;
  private readonly resolving = new Set<Endpoint>();

  constructor(addresses: Iterable<string>, readonly fetch: Fetch, private readonly resolves: boolean) {
    this.all = Array.from(addresses, address => new Endpoint(address));
    if (this.all.length === 0) throw new TypeError("no endpoints");
    this.surveyDue = this.all.length > 1 ? 0 : Infinity;
  }

  /** Returns a random endpoint that works, or else the one that failed first. */
  pick(failed: Endpoint | undefined): Endpoint {
    const now = performance.now(), candidates = this.all.filter(each => each !== failed || this.all.length === 1);
    // A name may lead to its failed address again.
    const others = candidates.filter(name => !candidates.some(each => each.name === name && each.asideUntil <= now));
    const first = Math.min(...others.map(each => Math.max(each.asideUntil, now)));
    const best = others.filter(each => each.asideUntil <= first);
    return best[Math.floor(Math.random() * best.length)] as Endpoint;
  }

  /**
   * Adds the addresses of an endpoint's name as endpoints, because fetch keeps to the first that accepts a connection.
   * An address must respond as a node without the name: a proxy or a certificate may need that. It ends when one has.
   */
  async resolve(failed: Endpoint): Promise<void> {
    const name = failed.name ?? failed;
    if (!this.resolves || this.resolving.has(name)) return;
    this.resolving.add(name);
    const urls = await addressesOf(name.url).catch(() => undefined); // the known addresses may still work
    if (urls) this.all = this.all.filter(each => each.name !== name || urls.includes(each.url));
    const probes = (urls ?? []).filter(url => !this.all.some(each => each.url === url)).map(async url => {
      const cluster = await this.probe(url);
      if (cluster && cluster === (this.cluster ?? cluster)) this.all.push(new Endpoint(url, name));
    });
    void Promise.allSettled(probes).then(() => this.resolving.delete(name));
    await Promise.any(probes).catch(() => undefined);
  }

  /**
   * Keeps retries off idle connections that a NAT has forgotten. fetch cannot be told to close them, so a probe
   * occupies each, and closes it by giving up.
   */
  probeIdle(): void {
    for (const endpoint of this.all) {
      for (; endpoint.idle > 0; endpoint.idle--) void this.probe(endpoint.url).catch(() => undefined);
    }
  }

  /** Returns the cluster that a server names. */
  private async probe(url: string): Promise<string | null> {
    const deadline = new Deadline(1000);
    try {
      const response = await this.fetch(`${url}/livez`, { ...plainRequest, signal: deadline.signal });
      await response.arrayBuffer();
      return response.headers.get("Quorate-Cluster");
    } finally {
      deadline.end();
    }
  }

  /** Records the cluster that a response names. */
  note(endpoint: Endpoint, cluster: string | null): void {
    if (!cluster) return; // a proxy has answered, or a node of an earlier release
    endpoint.cluster = cluster;
    this.cluster ??= cluster;
    if (cluster !== this.cluster) this.surveyDue = 0;
  }

  /** Surveys the endpoints if that is due. Returns an error if they belong to different clusters. */
  async check(timeout: number): Promise<QuorateError | undefined> {
    if (performance.now() >= this.surveyDue) {
      this.surveying ??= this.survey(timeout).finally(() => (this.surveying = undefined));
      await this.surveying;
    }
    return this.mixed ? errorOf({ code: "wrong_cluster", detail: this.mixed }) : undefined;
  }

  /** Asks all endpoints for their cluster at once. After the first answer, the others have little time left. */
  private async survey(timeout: number): Promise<void> {
    const began = performance.now(), deadline = new Deadline(timeout), named = new Map<string, string>();
    let answered = false;
    await Promise.allSettled(this.all.map(async endpoint => {
      const response = await this.fetch(`${endpoint.url}/livez`, { ...plainRequest, signal: deadline.signal });
      const took = performance.now() - began, cluster = response.headers.get("Quorate-Cluster");
      if (!answered) deadline.reset(Math.min(timeout - took, took + 300));
      answered = true;
      if (cluster) named.set((endpoint.cluster = cluster), endpoint.url);
      await response.arrayBuffer(); // frees the connection
    }));
    deadline.end();
    this.judge(named);
    this.surveyDue = this.mixed || !answered ? performance.now() + 1000 : Infinity;
  }

  /** named has an endpoint for each cluster that has answered. */
  private judge(named: Map<string, string>): void {
    const now = performance.now();
    if (this.cluster && named.size > 0 && !named.has(this.cluster)) { // it may have been rebuilt from a backup
      const silent = this.all.find(each => each.cluster === this.cluster);
      if (silent || now - this.adopted < 60_000) named.set(this.cluster, silent?.url ?? "an earlier response");
      else if (named.size === 1) this.adopted = now;
    }
    if (named.size > 1) {
      const which = Array.from(named, ([cluster, url]) => `${url} is of ${cluster}`);
      this.mixed = `the endpoints belong to different clusters: ${which.join(", ")}`;
    } else if (named.size === 1) {
      [this.cluster] = named.keys();
      this.mixed = "";
    }
  }
}
