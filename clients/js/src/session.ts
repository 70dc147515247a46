import { durationText, Fields } from "./arguments.js";
import { Batch } from "./batch.js";
import { RetryBudget, spread } from "./budget.js";
import { Endpoint, Endpoints, plainRequest } from "./endpoints.js";
import { Conflict, errorOf, inDoubt, OutcomeUnknown, Problem, QuorateError, unanswered } from "./errors.js";
import { inBrowser } from "./platform.js";
import { parse } from "./results.js";
import { Deadline, sleep, until } from "./time.js";
import { Token } from "./token.js";
import { Commits } from "./transact.js";
import { Turns } from "./turns.js";

export interface Request {
  method: "GET" | "PUT" | "POST" | "DELETE";
  target: string;
  headers?: Fields;
  body?: Uint8Array | string;
  writes?: boolean;
  /** How long the node may wait before it begins. All attempts share it, and it adds to the timeout. */
  wait?: number;
  timeout?: number;
  signal?: AbortSignal | undefined;
  /** The caller reads the body of a success, and ends Answer.deadline. */
  stream?: boolean;
  batch?: Batch;
}

export interface Answer {
  endpoint: Endpoint;
  response: Response;
  body: Uint8Array;
  deadline: Deadline;
  /** Whether the request had a token. */
  authorized: boolean;
}

/** After these, the node may be cut off from the others. */
const nodeFailures = ["draining", "unavailable", "timeout", "outcome_unknown"];

/** Browsers repeat a request when a reused connection breaks, so a 503 may follow an attempt that was applied. */
const fetchRepeats = inBrowser;

/** Calls at once, apart from waits, watches and renewals. A browser may share six connections among them. */
const callsPerNode = inBrowser ? 32 : 128, callsMax = 512;

/** What a client shares with its locks and leases: it sends requests until they succeed or fail for good. */
export class Session {
  private readonly retries = new RetryBudget();
  private readonly turns: Turns;
  readonly commits = new Commits();

  constructor(readonly endpoints: Endpoints, private readonly token: Token, readonly timeout: number) {
    this.turns = new Turns(Math.min(callsPerNode * endpoints.all.length, callsMax));
  }

  async call(request: Request): Promise<Answer> {
    request.signal?.throwIfAborted();
    if (request.wait || request.stream || request.timeout !== undefined) return this.retry(request, performance.now());
    const start = await this.turns.take(request.signal);
    try {
      if (performance.now() - start > this.timeout * 0.9) { // an attempt would only put a write in doubt
        throw errorOf({ code: "unavailable", retryable: true, detail: "no call was served while this one waited for a connection" });
      }
      return await this.retry(request, start);
    } finally {
      this.turns.release();
    }
  }

  /** Reports whether the token's source returns none. */
  async loggedOut(signal: AbortSignal | undefined): Promise<boolean> {
    return this.authorization(performance.now() + this.timeout, signal).then(header => header === undefined, () => false);
  }

  /** Makes other endpoints preferred for a time, among them the other addresses of the endpoint's name. */
  async avoid(endpoint: Endpoint, ms: number, patience: number, signal: AbortSignal | undefined): Promise<void> {
    endpoint.setAside(ms);
    const limit = new Deadline(patience, signal);
    await until(this.endpoints.resolve(endpoint), limit.signal);
    limit.end();
  }

  private async retry(request: Request, start: number): Promise<Answer> {
    const { signal, batch, wait = 0 } = request, timeout = Math.min(request.timeout ?? Infinity, this.timeout);
    let deadline = start + timeout, pause = 25, unknown = false;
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
      const next = wait > 0 && attempts > 1 ? resumed(request, began - start, timeout) : request;
      // A node that has vanished must not use up the whole time.
      const result = await this.attempt(endpoint, next, identity, Math.min(deadline - began, timeout * 0.4, 60_000));
      error = result instanceof QuorateError ? result : batch?.merge(result.body);
      if (!error?.retryable) {
        this.retries.succeeded(attempts > 1);
        this.turns.served();
      }
      if (!error) return result as Answer;
      if (batch && (result instanceof OutcomeUnknown || fetchRepeats)) batch.lost = true;
      again = error.retryable;
      const overloaded = error.code === "overloaded", unreached = !error.status && error.code === "unavailable";
      const free = renews || unreached || !again || (attempts === 1 && !overloaded);
      unknown ||= error instanceof OutcomeUnknown || (fetchRepeats && request.writes === true && error.retryable);
      if (!unreached) deadline = start + wait + timeout; // a wrong address should not take the whole wait to show
      if (!signal?.aborted && (!error.status || nodeFailures.includes(error.code))) {
        const now = performance.now(), lost = now - began - (next.wait ?? 0);
        await this.avoid(endpoint, Math.min(Math.max(lost * 8, 2000), 10_000), Math.min((deadline - now) / 4, 1000), signal);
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
    throw failure(request, error, unknown);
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
    endpoint.idle = Math.max(endpoint.idle - 1, 0);
    try {
      const init = { ...plainRequest, method, headers, body: (request.body ?? null) as BodyInit | null, signal: deadline.signal };
      const response = await this.endpoints.fetch(endpoint.url + request.target, init);
      this.endpoints.note(endpoint, response.headers.get("Quorate-Cluster"));
      streaming = response.ok && request.stream === true;
      const body = new Uint8Array(streaming ? [] : await response.arrayBuffer());
      // Node.js opens a second connection if the next request comes before it has freed the first.
      endpoint.idle = Math.min(Math.max(endpoint.idle + 1, 3), callsMax);
      if (!response.ok) return refusal(endpoint, response, body, writes);
      endpoint.asideUntil = 0;
      return { endpoint, response, body, deadline, authorized: headers.has("Authorization") };
    } catch (cause) {
      if (deadline.signal.aborted && !request.signal?.aborted) this.endpoints.probeIdle();
      const reason = (cause as Error | undefined)?.cause ?? cause;
      if (unsent(reason)) return errorOf({ code: "unavailable", retryable: true, cause, detail: `cannot connect to ${endpoint.url}: ${reason}` });
      return unanswered(writes, { cause, detail: `no answer from ${endpoint.url}: ${reason}` });
    } finally {
      if (!streaming) deadline.end();
    }
  }
}

/** Returns a request that waits only for the rest of its time. */
function resumed(request: Request, spent: number, timeout: number): Request {
  const rest = (request.wait ?? 0) - spent, wait = Math.max(rest, 1);
  if (!request.writes) return { ...request, wait, target: request.target.replace(/([?&]wait=)[^&]*/, `$1${durationText(wait)}`) };
  // Nodes of release 0.4.0 do not let pages send the header, so a browser makes its last attempts without it.
  if (inBrowser && rest < -timeout / 2) return { ...request, wait };
  // The idempotency key is bound to the target.
  return { ...request, wait, headers: { ...request.headers, "Quorate-Waited": durationText(spent) } };
}

/** Returns what a call throws. Only the shard's own verdict on a write also covers the attempts before it. */
function failure({ signal, headers }: Request, last: QuorateError | undefined, unknown: boolean): unknown {
  let error = last;
  if (unknown && !(last instanceof Conflict)) {
    const detail = "the call was aborted after the write was sent";
    error = signal?.aborted ? unanswered(true, { detail, cause: signal.reason }) : inDoubt(last);
  } else if (signal?.aborted) {
    return signal.reason;
  }
  if (error) error.idempotencyKey = headers?.["Idempotency-Key"] as string | undefined;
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
