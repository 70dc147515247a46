import { plain } from "./json.js";

/** What became of a write. */
export type Outcome = "applied" | "not-applied" | "unknown";

/** @internal The members of a problem document, and what the client adds. */
export interface Problem {
  code: string;
  detail?: string;
  outcome?: Outcome;
  retryable?: boolean;
  status?: number;
  version?: string;
  failed_guard?: number;
  request_id?: string | undefined;
  retryAfter?: number;
  cause?: unknown;
}

/** Returns the text of an error. It names the request if the cause lies in the cluster. */
function messageOf({ code, detail = "", status = 0, request_id: id }: Problem): string {
  return `${code}: ${detail}${id !== undefined && (status >= 500 || status === 429) ? ` [request ${id}]` : ""}`;
}

/** A call failed. Wrong arguments are a TypeError instead. */
export class QuorateError extends Error {
  override readonly name: string = "QuorateError";
  /** The reason, as in the HTTP API. */
  readonly code: string;
  readonly outcome: Outcome;
  /** Whether the same call may succeed later. */
  readonly retryable: boolean;
  /** The HTTP status, 0 if no response came. */
  readonly status: number;
  /** How many milliseconds the node has asked the client to wait. */
  readonly retryAfter: number;
  /** The request's id, as in the node's log and `quorate slow`; undefined if no response came. */
  readonly requestId: string | undefined;
  /** Of a write: pass it to the same call to apply the write once. */
  idempotencyKey: string | undefined;

  /** @internal */
  constructor(problem: Problem) {
    super(messageOf(problem), "cause" in problem ? { cause: problem.cause } : {});
    this.code = problem.code;
    this.outcome = problem.outcome ?? "not-applied";
    this.retryable = problem.retryable ?? false;
    this.status = problem.status ?? 0;
    this.retryAfter = problem.retryAfter ?? 0;
    this.requestId = problem.request_id;
  }

  toJSON(): Record<string, unknown> {
    return { ...plain(this), message: this.message };
  }
}

/** The write may have been applied. Read the key, or repeat the call with this idempotencyKey. */
export class OutcomeUnknown extends QuorateError {
  override readonly name: string = "OutcomeUnknown";
  declare readonly outcome: "unknown";
}

/** The call had no effect, and never will. */
export class NotApplied extends QuorateError {
  override readonly name: string = "NotApplied";
  declare readonly outcome: "not-applied";
}

/** The key, lease or keyspace does not exist. */
export class NotFound extends NotApplied {
  override readonly name: string = "NotFound";
}

/** There is no valid token, or it does not allow the call. */
export class Denied extends NotApplied {
  override readonly name: string = "Denied";
}

/** No node could serve the request in time. */
export class Unavailable extends NotApplied {
  override readonly name: string = "Unavailable";
}

/** The write does not fit the stored value, such as an addition to text. */
export class Conflict extends NotApplied {
  override readonly name: string = "Conflict";
}

/** The client has lost a lock that its fence names. */
export class FenceLost extends Conflict {
  override readonly name: string = "FenceLost";
}

/** The condition of a write is false. */
export class ConditionFailed extends Conflict {
  override readonly name: string = "ConditionFailed";
  /** The key's current version, 0n if it does not exist. */
  readonly version: bigint;
  /** In a transaction: the index of the false condition. */
  readonly failedGuard: number | undefined;

  /** @internal */
  constructor(problem: Problem) {
    super(problem);
    this.version = BigInt(problem.version ?? 0);
    this.failedGuard = problem.failed_guard;
  }
}

const classes = new Map<string, typeof QuorateError>([
  ["not_found", NotFound], ["unauthenticated", Denied], ["forbidden", Denied], ["cross_origin", Denied],
  ["conflict", Conflict], ["fence_lost", FenceLost], ["condition_failed", ConditionFailed],
]);

/** @internal Returns the error of the class that fits a problem. */
export function errorOf(problem: Problem): QuorateError {
  if (problem.outcome === "unknown") return new OutcomeUnknown(problem);
  if (problem.outcome === "applied") return new QuorateError(problem);
  return new (classes.get(problem.code) ?? (problem.retryable ? Unavailable : NotApplied))(problem);
}

/** @internal Returns the error of a request that may have reached a node. */
export function unanswered(writes: boolean, details: Omit<Problem, "code">): QuorateError {
  const problem = { ...details, retryable: true };
  return errorOf(writes ? { ...problem, code: "outcome_unknown", outcome: "unknown" } : { ...problem, code: "timeout" });
}

/** @internal Returns the error of a write of which an earlier attempt may have been applied. */
export function inDoubt(last: QuorateError | undefined): QuorateError {
  if (last?.outcome === "unknown") return last;
  const detail = `an earlier attempt may have been applied; the last: ${last?.message}`;
  return unanswered(true, { detail, cause: last, request_id: last?.requestId });
}
