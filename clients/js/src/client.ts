import {
  bytes, duration, durationText, Fields, fields, keyspacePath, keyTarget, leaseId, list, milliseconds, opJSON, percentEncode,
  randomKey, target, toJSON, txnBody, wrong,
} from "./arguments.js";
import { Batch } from "./batch.js";
import { Endpoints } from "./endpoints.js";
import { ConditionFailed, Conflict, errorOf, NotFound, OutcomeUnknown, QuorateError } from "./errors.js";
import { serializable, stringify } from "./json.js";
import {
  CallOptions, ClientOptions, Data, DeleteRangeOptions, Duration, Expiry, GetOptions, IfMatch, KeyspaceOptions,
  LockOptions, Op, PutOptions, QueryRange, ReadOptions, ScanOptions, Txn, WatchOptions, WriteOptions,
} from "./options.js";
import { inBrowser } from "./platform.js";
import { Lease, Renewal } from "./renewal.js";
import {
  Changes, Item, Keyspace, keyspaceOf, LeaseInfo, OpResult, Page, pageOf, parse, QueryResult, resultOf, TxnResult,
  Wire, WireKeyspace, WirePage,
} from "./results.js";
import { Answer, Request, Session } from "./session.js";
import { stopwatch } from "./time.js";
import { Token, tokenOfFile } from "./token.js";
import { Decide, Transact } from "./transact.js";
import { watch } from "./watch.js";

const writeNames = "idempotencyKey signal";
const putNames = `ifMatch ifAbsent ttl keepExpiry lease contentType wait ${writeNames}`;
const readNames = "consistency maxStaleness minVersion at signal";
const listingNames = "prefix start end limit reverse keysOnly delimiter";
const jsonBody = { "Content-Type": "application/json" };

/** Bounds each request that releases a lock whose acquisition has failed. */
const abandonTimeout = 3000;

/** Returns the endpoints and options in the variables of the command line. */
function fromEnvironment(options: ClientOptions): [string, ClientOptions] {
  const env = (globalThis as { process?: { env: Record<string, string | undefined> } }).process?.env ?? {};
  const tokenFile = env["QUORATE_TOKEN_FILE"], fence = env["QUORATE_FENCE"];
  const token = options.token !== undefined || options.tokenFile !== undefined ? {}
    : tokenFile ? { tokenFile } : { token: env["QUORATE_TOKEN"] };
  const timeout = options.timeout ?? (env["QUORATE_TIMEOUT"] || undefined);
  return [env["QUORATE_ENDPOINT"] || "http://127.0.0.1:7001", { ...(fence === undefined ? {} : { fence }), ...options, ...token, timeout }];
}

/** A client of a cluster. A write that it sends again, to any node, is applied once. */
export class Client {
  /** @internal */
  protected session: Session;
  /** The locks that all writes of this client depend on, if any. */
  readonly fence: string | undefined;

  /**
   * endpoints are the addresses of some nodes, as a list or separated by commas. Without them, the QUORATE_*
   * variables of the command line supply the endpoints and the missing options.
   */
  constructor(endpoints?: string | Iterable<string>, options: ClientOptions = {}) {
    // Not with endpoints: the token and the fence belong to the cluster of QUORATE_ENDPOINT.
    if (endpoints === undefined) [endpoints, options] = fromEnvironment(options);
    this.fence = fields(options, "token tokenFile timeout fence fetch")["fence"] as string | undefined;
    const { token, tokenFile, timeout = 10_000, fetch: send = fetch } = options;
    if (token !== undefined && tokenFile !== undefined) throw new TypeError("pass token or tokenFile, not both");
    const addresses = typeof endpoints === "string" ? endpoints.split(",") : list(endpoints, "endpoints");
    this.session = new Session(
      // Browsers refuse fetch as a method of another object. The caller's own may resolve names differently.
      new Endpoints(addresses, (url, init) => send(url, init), !inBrowser && !options.fetch),
      new Token(tokenFile === undefined ? token : tokenOfFile(tokenFile)),
      milliseconds(timeout, "timeout"));
    if (this.session.timeout === 0) throw wrong("timeout", "a time above 0", timeout);
    Object.defineProperty(this, "session", { enumerable: false }); // console.log must not show the token
  }

  /** Returns a key, or throws NotFound. */
  async get(key: Data, options: GetOptions = {}): Promise<Item> {
    const own = bytes(key, "key"), query = fields(options, `wait ${readNames}`);
    const { response, body } = await this.session.call(
      { method: "GET", target: keyTarget(own, query), wait: milliseconds(query["wait"] ?? 0, "wait"), signal: options.signal });
    const header = (name: string): string | undefined => response.headers.get(name) ?? undefined;
    return new Item({
      version: `${versionOf(response)}`, content_type: header("Content-Type"), expires: header("Quorate-Expires"),
      revision: header("Quorate-Revision"), lease: header("Quorate-Lease"),
    }, own, body);
  }

  /** Returns a key, or undefined if it does not exist. */
  async find(key: Data, options: GetOptions = {}): Promise<Item | undefined> {
    return this.get(key, options).catch((error: unknown) => {
      if (error instanceof NotFound) return undefined;
      throw error;
    });
  }

  /** Returns a value decoded as JSON, or undefined if the key does not exist. */
  async getJSON<T = unknown>(key: Data, options: GetOptions = {}): Promise<T | undefined> {
    return (await this.find(key, options))?.json<T>();
  }

  /** Writes a value encoded as JSON, and returns its new version. */
  async putJSON(key: Data, value: unknown, options: PutOptions = {}): Promise<bigint> {
    fields(options, putNames);
    return this.put(key, stringify(value), { ...options, contentType: options.contentType ?? "application/json" });
  }

  /** Writes a key and returns its new version. */
  async put(key: Data, value: Data, options: PutOptions = {}): Promise<bigint> {
    const given = fields(options, putNames);
    return versionOf((await this.writeKey("PUT", key, given, { body: bytes(value, "value"), signal: options.signal })).response);
  }

  /** Deletes a key and reports whether it existed. */
  async delete(key: Data, options: IfMatch & WriteOptions = {}): Promise<boolean> {
    const { response } = await this.writeKey("DELETE", key, fields(options, `ifMatch ${writeNames}`), { signal: options.signal });
    return response.headers.get("Quorate-Deleted") === "1";
  }

  /** Deletes by prefix, by start and end, or with all: true. Returns the number of keys. */
  async deleteRange(options: DeleteRangeOptions): Promise<number> {
    const { idempotencyKey, ...query } = fields(options, `prefix start end all atomic ${writeNames}`);
    for (const name of query["end"] ? ["prefix", "end"] : ["prefix", "start"]) { // these would select all keys
      if ((query[name] as Uint8Array | undefined)?.length === 0) throw wrong(name, "at least one byte", "");
    }
    const { body } = await this.write({ method: "DELETE", target: target("/v1/kv", query), signal: options.signal }, idempotencyKey);
    return parse<{ deleted: number }>(body).deleted;
  }

  /** Adds to a counter and returns its new value. A missing key counts as 0. Only a call without delta adds 1. */
  async add(key: Data, delta?: bigint | number, options: Expiry & WriteOptions = {}): Promise<bigint> {
    if (arguments.length < 2) delta = 1;
    const given = { op: "add", ...fields({ delta }, "delta"), ...fields(options, `ttl keepExpiry lease ${writeNames}`) };
    return BigInt(parse<{ value: string }>((await this.writeKey("POST", key, given, { signal: options.signal })).body).value);
  }

  /** Lets a key expire after ttl, or never if that is 0. Its value and version stay. */
  async touch(key: Data, ttl: Duration, options: IfMatch & WriteOptions = {}): Promise<void> {
    const given = { op: "touch", ttl: duration(ttl, "ttl"), ...fields(options, `ifMatch ${writeNames}`) };
    await this.writeKey("POST", key, given, { signal: options.signal });
  }

  /** Iterates over the keys of a range in order. Pages are fetched as needed. */
  async *scan(options: ScanOptions = {}): AsyncGenerator<Item, void, undefined> {
    if (options.delimiter) throw new TypeError("scan cannot return the common prefixes of a delimiter: use pages");
    for await (const { items } of this.pages(options)) {
      for (const item of items) {
        options.signal?.throwIfAborted();
        yield item;
      }
    }
  }

  /** Iterates over a range as scan does, but yields each page, with the commonPrefixes of a delimiter. */
  async *pages(options: ScanOptions = {}): AsyncGenerator<Page, void, undefined> {
    const { limit = Infinity, page = 1000, ...query } = fields(options, `${listingNames} page snapshot ${readNames}`);
    for (let left = limit as number, cursor: string | undefined; left > 0;) {
      const to = target("/v1/kv", { ...query, limit: Math.min(page as number, left), cursor });
      const found = pageOf(await this.read<WirePage>(to, options));
      cursor = found.next;
      left = cursor === undefined ? 0 : left - found.items.length - found.commonPrefixes.length;
      yield found;
    }
  }

  /** Reads keys and ranges as one consistent state. */
  async query(keys: Iterable<Data>, ranges: Iterable<QueryRange> = [], options: ReadOptions = {}): Promise<QueryResult> {
    const body = JSON.stringify({
      ...toJSON(fields(options, readNames)),
      gets: list(keys, "keys").map(key => toJSON({ key: bytes(key, "key") })),
      ranges: list(ranges, "ranges").map(range => toJSON(fields(range, `${listingNames} cursor`))),
    });
    const answer = await this.session.call({ method: "POST", target: "/v1/query", headers: jsonBody, body, signal: options.signal });
    const found = parse<{ gets: Wire[]; ranges: WirePage[] }>(answer.body);
    return { gets: found.gets.map(wire => (wire.found ? new Item(wire) : undefined)), ranges: found.ranges.map(pageOf) };
  }

  /**
   * Iterates without an end over the changes of a range, each once and in order. It continues at another node when
   * one fails. With initial, it yields the state again if it falls too far behind, so the changes keep a copy right.
   */
  watch(options: WatchOptions = {}): AsyncGenerator<Changes, void, undefined> {
    return watch(this.session, options);
  }

  /**
   * Applies independent operations. The result of one that has failed despite retries is an error, which is not
   * thrown. To complete the batch, pass all operations again with that error's idempotencyKey.
   */
  async batch(ops: Iterable<Op>, options: WriteOptions = {}): Promise<(OpResult | QuorateError)[]> {
    fields(options, writeNames);
    const { signal, idempotencyKey = randomKey() } = options;
    const sent = list(ops, "ops").map(opJSON), batch = new Batch(sent.map(op => op["op"])), body = JSON.stringify({ ops: sent });
    try {
      await this.write({ method: "POST", target: "/v1/batch", headers: jsonBody, body, batch, signal }, idempotencyKey);
    } catch (error) {
      if (batch.results.length === 0 || signal?.aborted || !(error instanceof QuorateError)) throw error;
    }
    return batch.final(idempotencyKey);
  }

  /** Applies `then` if all conditions hold, otherwise `else`. Without `else`, a false condition throws ConditionFailed. */
  async txn(txn: Txn, options: WriteOptions = {}): Promise<TxnResult> {
    fields(options, writeNames);
    return this.commit(txnBody(txn), options);
  }

  /**
   * Calls decide, which reads keys with get and returns operations. Applies these if nothing that was read has
   * changed, and otherwise calls decide again, until the client's timeout is over. If a read fails, nothing is
   * written. After OutcomeUnknown, call it again with the error's idempotencyKey.
   */
  async transact(decide: Decide, options: WriteOptions = {}): Promise<TxnResult> {
    fields(options, writeNames);
    const { signal } = options, { commits, timeout } = this.session;
    return new Transact({
      commits, timeout, signal,
      find: key => this.find(key, { signal }),
      send: (body, idempotencyKey) => this.commit(body, { idempotencyKey, signal }),
    }, options.idempotencyKey).run(decide);
  }

  /** Acquires a lock, which is renewed until it is released. Throws ConditionFailed if another client keeps it. */
  async lock(key: Data, options: LockOptions = {}): Promise<Lock> {
    const { signal, value = "", ...times } = options, own = bytes(key, "key"), body = bytes(value, "value");
    if (typeof options !== "object") throw wrong("options", "an object", options);
    fields(times, "ttl wait");
    const ttl = milliseconds(times.ttl ?? 15_000, "ttl"), wait = milliseconds(times.wait ?? 0, "wait");
    if (ttl === 0) throw wrong("ttl", "a time above 0", ttl);
    for (const age = stopwatch(); ;) {
      let sent = stopwatch(), version: bigint | undefined;
      const waited = age(); // keeps the place in line
      const turn = wait > waited ? { wait: durationText(Math.min(wait - waited, 30_000)), waited: durationText(waited) } : {};
      const put = { ttl: durationText(ttl), ifAbsent: true, idempotencyKey: randomKey(), ...turn };
      try {
        version = versionOf((await this.writeKey("PUT", own, put, { body, signal })).response);
        if (sent() > ttl / 3) { // the lock began at some time since; renew it to know when it ends
          sent = stopwatch();
          await this.writeKey("POST", own, { op: "touch", ttl: put.ttl, ifMatch: `${version}` }, { timeout: ttl, signal });
        }
        signal?.throwIfAborted();
        return new Lock(this, own, version, ttl, sent);
      } catch (error) {
        if (version || error instanceof OutcomeUnknown) void this.abandon(own, put, body);
        if (!(error instanceof ConditionFailed) || age() >= wait) throw error;
      }
    }
  }

  /** Holds a lock while work runs, and returns its result. Throws FenceLost if the lock was lost meanwhile. */
  async withLock<T>(key: Data, options: LockOptions, work: (lock: Lock) => T | Promise<T>): Promise<T> {
    const lock = await this.lock(key, options);
    let result: T;
    try {
      result = await work(lock);
    } catch (error) {
      await lock.release().catch(() => undefined); // the error of the work says more
      throw error;
    }
    await lock.release();
    return result;
  }

  async keyspaces(options: CallOptions = {}): Promise<Keyspace[]> {
    return (await this.read<{ keyspaces: WireKeyspace[] }>("/v1/keyspaces", options)).keyspaces.map(keyspaceOf);
  }

  /** Returns one keyspace with its usage, or throws NotFound. */
  async keyspace(name: string, options: CallOptions = {}): Promise<Keyspace> {
    return keyspaceOf(await this.read<WireKeyspace>(keyspacePath(name), options));
  }

  /** Creates a keyspace, or changes the given settings. */
  async setKeyspace(name: string, options: KeyspaceOptions = {}): Promise<Keyspace> {
    const body = JSON.stringify(toJSON(fields(options, "prefix quotaBytes defaultTtl history signal")));
    const request = { target: keyspacePath(name), headers: jsonBody, body, wait: 45_000, signal: options.signal };
    return keyspaceOf(parse((await this.session.call({ ...request, method: "PUT", writes: true })).body));
  }

  /** Begins to delete a keyspace with all its keys. */
  async dropKeyspace(name: string, options: CallOptions = {}): Promise<void> {
    fields(options, "signal");
    await this.session.call({ method: "DELETE", target: keyspacePath(name), writes: true, signal: options.signal });
  }

  /** Grants a lease, which is renewed until it is closed. */
  async lease(keyspace: string, ttl: Duration, options: CallOptions = {}): Promise<Lease> {
    const sent = stopwatch(), id = await this.grantLease(keyspace, ttl, options);
    const renewal = new Renewal(milliseconds(ttl, "ttl"), sent,
      (timeout, signal) => this.write({ method: "POST", target: `${leasePath(keyspace, id)}/renew`, timeout, signal }));
    return new Lease(id, renewal, () => this.revokeLease(keyspace, id));
  }

  /** Creates a lease that expires after ttl, at least 2 seconds, unless it is renewed. Returns its id. */
  async grantLease(keyspace: string, ttl: Duration, options: CallOptions = {}): Promise<bigint> {
    const to = target(`${keyspacePath(keyspace)}/leases`, { ttl: duration(ttl, "ttl") });
    return BigInt((await this.changeLease<{ id: string }>("POST", to, options)).id);
  }

  /** Begins the TTL of a lease again, or throws NotFound. */
  async renewLease(keyspace: string, id: bigint | string, options: CallOptions = {}): Promise<void> {
    await this.changeLease("POST", `${leasePath(keyspace, id)}/renew`, options);
  }

  /** Deletes a lease and its keys, or throws NotFound. Returns the number of keys. */
  async revokeLease(keyspace: string, id: bigint | string, options: CallOptions = {}): Promise<number> {
    return (await this.changeLease<{ deleted: number }>("DELETE", leasePath(keyspace, id), options)).deleted;
  }

  async *leases(keyspace: string, options: CallOptions = {}): AsyncGenerator<LeaseInfo, void, undefined> {
    type Leases = { leases: { id: string; ttl: string; expires: string; keys: number }[]; next?: string };
    let after: string | undefined;
    do {
      const page = await this.read<Leases>(target(`${keyspacePath(keyspace)}/leases`, { after }), options);
      yield* page.leases.map(({ id, ttl, expires, keys }) =>
        serializable({ id: BigInt(id), ttl: milliseconds(ttl, "ttl"), expires: new Date(expires), keys }));
      after = page.next;
    } while (after);
  }

  /**
   * @internal Releases a lock that a put may have taken. It repeats the put without its wait: the response has the
   * lock's version, or is a refusal that also holds for a copy of the put that arrives later.
   */
  private async abandon(key: Uint8Array, put: Fields, body: Uint8Array): Promise<void> {
    try {
      const headers = { "Quorate-Waited": put["wait"] };
      const { response } = await this.writeKey("PUT", key, put, { body, headers, wait: 0, timeout: abandonTimeout });
      await this.writeKey("DELETE", key, { ifMatch: `${versionOf(response)}` }, { timeout: abandonTimeout });
    } catch {
      return; // the lock is not ours, or it expires
    }
  }

  /** @internal */
  private async read<T>(to: string, { signal }: CallOptions): Promise<T> {
    return parse((await this.session.call({ method: "GET", target: to, signal })).body);
  }

  /** @internal */
  private async commit(body: string, { idempotencyKey, signal }: WriteOptions): Promise<TxnResult> {
    const answer = await this.write({ method: "POST", target: "/v1/txn", headers: jsonBody, body, signal }, idempotencyKey);
    const done = parse<{ succeeded: boolean; version?: string; results: Wire[] }>(answer.body);
    const ran = (JSON.parse(body) as Record<string, { op: string }[]>)[done.succeeded ? "then" : "else"];
    const results = done.results.map((wire, i) => resultOf(wire, ran?.[i]?.op));
    return serializable({ succeeded: done.succeeded, version: BigInt(done.version ?? 0), results });
  }

  /** @internal */
  private async changeLease<T>(method: Request["method"], to: string, options: CallOptions): Promise<T> {
    fields(options, "signal");
    return parse((await this.write({ method, target: to, signal: options.signal })).body);
  }

  /** @internal */
  writeKey(method: Request["method"], key: Data, given: Fields, more: Partial<Request>): Promise<Answer> {
    const { ifMatch, ifAbsent, contentType, idempotencyKey, ...query } = given;
    const headers = { "If-Match": ifMatch && `"${ifMatch}"`, "If-None-Match": ifAbsent ? "*" : undefined, "Content-Type": contentType };
    const wait = milliseconds(query["wait"] ?? 0, "wait");
    return this.write({ wait, ...more, method, target: keyTarget(key, query), headers: { ...headers, ...more.headers } }, idempotencyKey);
  }

  /** @internal */
  private write(request: Request, key: Fields[string] = randomKey()): Promise<Answer> {
    const headers = { ...request.headers, "Idempotency-Key": key, "Quorate-Fence": this.fence };
    return this.session.call({ ...request, headers, writes: true });
  }
}

function versionOf(response: Response): bigint {
  const version = response.headers.get("Quorate-Version");
  if (version) return BigInt(version);
  throw new QuorateError({ code: "invalid", outcome: "unknown", status: response.status, detail: `${response.url} is not a Quorate node` });
}

const leasePath = (keyspace: string, id: unknown): string => `${keyspacePath(keyspace)}/leases/${leaseId(id, "lease")}`;

/**
 * A lock that Client.lock has acquired. It is also a client whose writes are applied only as long as the lock is held.
 * After that they throw FenceLost.
 */
export class Lock extends Client {
  /** For ClientOptions.fence in another program. */
  override readonly fence: string;
  readonly key: Uint8Array;
  /** A fencing token for other systems: each holder gets a larger one. */
  readonly version: bigint;
  /** Aborts when the lock is released, is gone, or could not be renewed in time. */
  readonly signal: AbortSignal;
  /** @internal */
  private readonly renewal: Renewal;
  /** @internal */
  private remove: (() => Promise<unknown>) | undefined;

  /** @internal */
  constructor(client: Client, key: Uint8Array, version: bigint, ttl: number, renewed: () => number) {
    super(client["session"].endpoints.all.map(endpoint => endpoint.url));
    [this.session, this.key, this.version] = [client["session"], key, version];
    this.fence = `${client.fence ? `${client.fence}, ` : ""}${percentEncode(key)}="${version}"`;
    const touch = { op: "touch", ttl: durationText(ttl) };
    this.renewal = new Renewal(ttl, renewed, (timeout, signal) => this.writeKey("POST", key, touch, { timeout, signal }), () => this.lost());
    this.signal = this.renewal.signal;
    this.remove = () => client.writeKey("DELETE", key, { ifMatch: `${version}` }, { timeout: ttl });
  }

  /** Whether the lock is certainly not released or expired, as far as this program knows. */
  get held(): boolean {
    return this.renewal.held;
  }

  /**
   * Ends the lock, or leaves it to expire if the cluster cannot be reached. Throws FenceLost if it was lost before.
   * Does nothing the second time.
   */
  async release(): Promise<void> {
    const { held, remove } = this;
    this.remove = undefined;
    this.renewal.stop();
    await remove?.().catch((error: unknown) => {
      if (error instanceof Conflict || !held) throw this.lost(error);
    });
  }

  /** @internal */
  private lost(cause?: unknown): QuorateError {
    return errorOf({ code: "fence_lost", detail: `the lock "${percentEncode(this.key)}" has expired or has another holder`, cause });
  }
}
