import { Fields } from "./arguments.js";
import { RetryBudget, spread } from "./budget.js";
import { Endpoint, Endpoints, plainRequest } from "./endpoints.js";
import { Conflict, errorOf, OutcomeUnknown, Problem, QuorateError, unanswered } from "./errors.js";
import { parse } from "./results.js";
import { Deadline, sleep, until } from "./time.js";
import { Token } from "./token.js";

export interface Request {
  method: "GET" | "PUT" | "POST" | "DELETE";
  target: string;
  headers?: Fields;
  body?: Uint8Array | string;
  writes?: boolean;
  /** How long the node may wait before it begins. It does not count against the timeout. */
  wait?: number;
  timeout?: number;
  signal?: AbortSignal | undefined;
  /** The caller reads the body of a success, and ends Answer.deadline. */
  stream?: boolean;
}

export interface Answer {
  endpoint: Endpoint;
  response: Response;
  body: Uint8Array;
  deadline: Deadline;
}

/** After these, the node may be cut off from the others. */
const nodeFailures = ["draining", "unavailable", "timeout", "outcome_unknown"];

/** Browsers repeat a request when a reused connection breaks, so a 503 may follow an attempt that was applied. */
const fetchRepeats = !("process" in globalThis);

/** What a client shares with its locks and leases: it sends requests until they succeed or fail for good. */
export class Session {
  private readonly retries = new RetryBudget();

  constructor(readonly endpoints: Endpoints, private readonly token: Token, readonly timeout: number) {}

  async call(request: Request): Promise<Answer> {
    const { signal, wait = 0 } = request, timeout = Math.min(request.timeout ?? Infinity, this.timeout);
    signal?.throwIfAborted();
    let deadline = performance.now() + timeout, pause = 25, unknown = false;
    const renews = request.timeout !== undefined; // only locks and leases set a timeout of their own
    let endpoint: Endpoint | undefined, identity: Fields = {};
    let error = await until(this.endpoints.check(timeout / 4), signal);
    for (let again = !error, attempts = 1; again && !signal?.aborted; attempts++) {
      // Another token or cluster would not know the idempotency key, and write a second time.
      if (!unknown) {
        identity = { "Authorization": await this.authorization(deadline, signal), "Quorate-Expect-Cluster": this.endpoints.cluster };
      }
      if (signal?.aborted) break;
      const began = performance.now();
      endpoint = this.endpoints.pick(endpoint);
      // A node that has vanished must not use up the whole time.
      const result = await this.attempt(endpoint, request, identity, Math.min(deadline - began, timeout * 0.4, 60_000));
      if (!(result instanceof QuorateError && result.retryable)) this.retries.succeeded(attempts > 1);
      if (!(result instanceof QuorateError)) return result;
      error = result;
      again = error.retryable;
      const overloaded = error.code === "overloaded", unreached = !error.status && error.code === "unavailable";
      const free = renews || unreached || !again || (attempts === 1 && !overloaded);
      unknown ||= error instanceof OutcomeUnknown || (fetchRepeats && request.writes === true && error.retryable);
      const took = performance.now() - began;
      deadline += Math.min(took, wait);
      if (!signal?.aborted && (!error.status || nodeFailures.includes(error.code))) {
        endpoint.setAside(Math.min(Math.max((took - wait) * 8, 2000), 10_000));
      }
      if (error.code === "unauthenticated") {
        const refused = identity["Authorization"];
        again = (await this.authorization(deadline, signal, 0).catch(() => refused)) !== refused && !unknown;
      } else if (error.code === "wrong_cluster") {
        const mixed = await until(this.endpoints.check(timeout / 4), signal);
        [error, again] = [mixed ?? error, !mixed && !unknown];
      }
      const triedAll = this.endpoints.all.length <= (renews ? 1 : attempts); // a renewal keeps trying the others
      for (let least = overloaded || triedAll ? error.retryAfter : 0; again; least = 0) {
        const left = deadline - 50 - performance.now();
        again = Math.max(pause, least) < left && !signal?.aborted;
        if (again) await sleep(Math.max(pause * (0.5 + Math.random() / 2), Math.min(spread(least), left)), signal);
        pause = Math.min(pause * 2, 1000);
        if (again && (free || this.retries.take())) break;
      }
    }
    // Only the shard's own verdict on a write also covers the attempts before it.
    if (unknown && !(error instanceof Conflict)) throw inDoubt(request, error);
    throw signal?.aborted ? signal.reason : error;
  }

  /** Returns the header with the token. A function that hangs must not hold the call beyond its deadline. */
  private async authorization(deadline: number, signal: AbortSignal | undefined, age?: number): Promise<string | undefined> {
    const limit = new Deadline(deadline - performance.now(), signal);
    try {
      const found = await until(this.token.header(age).then(header => ({ header })), limit.signal);
      if (!found && !signal?.aborted) throw errorOf({ code: "timeout", retryable: true, detail: "the token's source did not answer" });
      return found?.header;
    } finally {
      limit.end();
    }
  }

  private async attempt(endpoint: Endpoint, request: Request, identity: Fields, left: number): Promise<Answer | QuorateError> {
    const { method, writes = false } = request, headers = new Headers();
    for (const [name, value] of Object.entries({ ...request.headers, ...identity })) {
      if (value !== undefined) headers.set(name, `${value}`);
    }
    // The node's own account of a timeout should arrive before the client hangs up.
    headers.set("Quorate-Timeout", `${Math.max(Math.floor(left - Math.min(left / 10, 200)), 1)}ms`);
    const deadline = new Deadline(left + (request.wait ?? 0), request.signal);
    let streaming = false;
    try {
      const init = { ...plainRequest, method, headers, body: (request.body ?? null) as BodyInit | null, signal: deadline.signal };
      const response = await this.endpoints.fetch(endpoint.url + request.target, init);
      this.endpoints.note(endpoint, response.headers.get("Quorate-Cluster"));
      streaming = response.ok && request.stream === true;
      const body = new Uint8Array(streaming ? [] : await response.arrayBuffer());
      if (!response.ok) return refusal(endpoint, response, body, writes);
      endpoint.asideUntil = 0;
      return { endpoint, response, body, deadline };
    } catch (cause) {
      const reason = (cause as Error | undefined)?.cause ?? cause;
      if (unsent(reason)) return errorOf({ code: "unavailable", retryable: true, cause, detail: `cannot connect to ${endpoint.url}: ${reason}` });
      return unanswered(writes, { cause, detail: `no answer from ${endpoint.url}: ${reason}` });
    } finally {
      if (!streaming) deadline.end();
    }
  }
}

function inDoubt({ signal, headers }: Request, last: QuorateError | undefined): OutcomeUnknown {
  const error = (signal?.aborted ? unanswered(true, { detail: "the call was aborted after the write was sent", cause: signal.reason })
    : last instanceof OutcomeUnknown ? last
      : unanswered(true, {
        detail: `an earlier attempt may have been applied; the last: ${last?.message}`, cause: last, request_id: last?.requestId,
      })) as OutcomeUnknown;
  error.idempotencyKey = headers?.["Idempotency-Key"] as string | undefined;
  return error;
}

/** Reports whether Node.js failed before it had a connection. Browsers give no reason, so their requests count as sent. */
function unsent(reason: unknown): boolean {
  const { syscall, code, message, errors } = (reason ?? {}) as Record<string, unknown>;
  if (Array.isArray(errors)) return errors.length > 0 && errors.every(unsent); // one for each address of the name
  return syscall === "connect" || syscall === "getaddrinfo" || message === "bad port" ||
    /^UND_ERR_CONNECT_TIMEOUT$|CERT|^UNABLE_TO_VERIFY/.test(`${code}`);
}

/** Returns the error in a response. If it is no problem document, a proxy has answered. */
function refusal(endpoint: Endpoint, { status, headers }: Response, body: Uint8Array, writes: boolean): QuorateError {
  const retryAfter = 1000 * (Number(headers.get("Retry-After")) || 0);
  let problem: Partial<Problem> | undefined;
  try {
    problem = parse(body);
  } catch {
    problem = undefined;
  }
  if (typeof problem?.code === "string" && typeof problem.retryable === "boolean") {
    return errorOf({ ...problem, code: problem.code, status, retryAfter });
  }
  const details = { status, retryAfter, detail: `${endpoint.url} answered ${status}: ${new TextDecoder().decode(body.subarray(0, 200))}` };
  if (status >= 500) return unanswered(writes, details);
  return errorOf(status === 429 ? { ...details, code: "overloaded", retryable: true } : { ...details, code: "invalid" });
}
