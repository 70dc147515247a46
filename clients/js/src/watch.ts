import { fields, target } from "./arguments.js";
import { errorOf, Unavailable } from "./errors.js";
import { base64, serializable } from "./json.js";
import { WatchOptions } from "./options.js";
import { Change, Changes, parse, Wire } from "./results.js";
import { Answer, Session } from "./session.js";
import { spread } from "./budget.js";
import { sleep } from "./time.js";

/**
 * After this long without a byte, the watch goes to another node. Nodes send a mark every 5 to 6 seconds, but may
 * need longer for a page of the state.
 */
const silenceMax = 7000, stateSilenceMax = 15_000;

export async function* watch(session: Session, options: WatchOptions): AsyncGenerator<Changes, void, undefined> {
  const { cluster: given, ...query } = fields(options, "key prefix start end since cluster initial keysOnly touches events signal");
  if (query["initial"] && query["since"] !== undefined) {
    throw new TypeError("initial begins with the present state, so it does not go with since");
  }
  const { signal } = options, known = new Set<string>(); // with initial: the keys that the caller has, in base64
  let cluster = given as string | undefined, last: Changes | undefined;
  for (let pause = 25; ; pause = Math.min(pause * 2, 1000)) {
    let retryAfter = 0;
    try {
      const headers = { "Accept": "application/x-ndjson", "Quorate-Cluster": query["since"] && cluster };
      const answer = await session.call({ method: "GET", target: target("/v1/watch", query), headers, signal, stream: true });
      const stream = { ...answer, silenceMax, silent: false };
      for await (const { changes, version, waiting, state } of groups(stream)) {
        if (answer.authorized && await session.loggedOut(signal)) break; // the next request reports the refusal
        signal?.throwIfAborted();
        cluster = answer.response.headers.get("Quorate-Cluster") ?? cluster;
        query["since"] = `${version}`;
        last = { changes: query["initial"] ? reconcile(known, changes, state, version) : changes, version, cluster, waiting };
        yield serializable(last);
        if (!waiting) {
          pause = 25;
          continue;
        }
        await session.avoid(answer.endpoint, 5000, 1000, signal); // the node may be cut off
        if (session.endpoints.all.length > 1) break;
      }
      if (stream.silent && !signal?.aborted) {
        await session.avoid(answer.endpoint, 10_000, 1000, signal);
        if (last) yield serializable({ ...last, changes: [], waiting: `no answer from ${answer.endpoint.url}` });
      }
    } catch (error) {
      if (!(error instanceof Unavailable) || !last) throw error;
      retryAfter = error.retryAfter;
      yield serializable({ ...last, changes: [], waiting: error.message });
    }
    await sleep(Math.max(pause * (0.5 + Math.random() / 2), spread(retryAfter)), signal);
  }
}

/** Updates the set of known keys. Before a new state, it adds a delete for each key that is gone. */
function reconcile(known: Set<string>, changes: Change[], state: boolean, version: bigint): Change[] {
  const gone = new Set(state ? known : []);
  if (state) known.clear();
  for (const change of changes) {
    const key = base64(change.key);
    gone.delete(key);
    if (change.type === "delete") known.delete(key);
    else known.add(key);
  }
  const deletes = Array.from(gone, key_b64 => new Change({ type: "delete", key_b64, version: `${version}`, initial: true }));
  return [...deletes, ...changes];
}

interface Stream extends Answer {
  silenceMax: number;
  /** Whether it has ended because the node sent nothing. */
  silent: boolean;
}

interface Group extends Omit<Changes, "cluster"> {
  state: boolean;
}

/** Yields whole transactions and whole states. If the stream breaks inside one, the next stream has all of it again. */
async function* groups(stream: Stream): AsyncGenerator<Group, void, undefined> {
  let changes: Change[] = [];
  for await (const line of lines(stream)) {
    const event = parse<Wire>(line);
    stream.silenceMax = event.type === "snapshot" || event.initial ? stateSilenceMax : silenceMax;
    if (event.error) {
      const error = errorOf(event.error);
      if (!error.retryable && error.code !== "unauthenticated") throw error;
      stream.endpoint.setAside(2000);
      return; // the next request has the current token, or reports the refusal
    }
    if (event.type === "snapshot") {
      changes = [];
      continue;
    }
    if (event.type === "put" || event.type === "delete" || event.type === "touch") changes.push(new Change(event));
    if (event.more || event.initial || event.version === undefined) continue;
    yield { changes, version: BigInt(event.version), waiting: event.waiting, state: event.type === "synced" };
    changes = [];
  }
}

/** Yields the complete lines of a stream, until it ends or breaks. */
async function* lines(stream: Stream): AsyncGenerator<string, void, undefined> {
  const { response, deadline, endpoint } = stream;
  const reader = response.body?.getReader(), decoder = new TextDecoder();
  try {
    for (let rest = ""; ;) {
      deadline.reset(stream.silenceMax);
      const chunk = await reader?.read().catch(() => endpoint.setAside(2000));
      deadline.reset(); // the caller may be slow
      stream.silent = deadline.signal.aborted;
      if (!chunk || chunk.done) return;
      const parts = decoder.decode(chunk.value, { stream: true }).split("\n");
      parts[0] = rest + parts[0];
      rest = parts.pop() ?? "";
      yield* parts;
    }
  } finally {
    deadline.end();
  }
}
