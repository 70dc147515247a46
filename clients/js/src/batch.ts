import { Conflict, errorOf, inDoubt, NotFound, OutcomeUnknown, QuorateError } from "./errors.js";
import { batchResultOf, OpResult, parse, Wire } from "./results.js";

type Result = OpResult | QuorateError;

/** Reports whether another attempt may have another result. */
function unsettled(result: Result): boolean {
  return result instanceof QuorateError && (result.retryable || !(result instanceof Conflict || result instanceof NotFound));
}

/** The results of a batch over all its attempts. */
export class Batch {
  results: Result[] = [];
  /** Whether an attempt without results may have been applied. */
  lost = false;

  constructor(private readonly kinds: unknown[]) {}

  /** Records the results of an attempt. Returns an error if another attempt may improve them. */
  merge(body: Uint8Array): QuorateError | undefined {
    let again: QuorateError | undefined;
    this.results = parse<{ results: Wire[] }>(body).results.map((wire, i) => {
      const before = this.results[i], latest = batchResultOf(wire, this.kinds[i]);
      if (before && !unsettled(before)) return before;
      if (!(latest instanceof QuorateError) || !unsettled(latest)) return latest;
      if (latest.retryable) again = latest;
      return before instanceof OutcomeUnknown ? inDoubt(latest) : latest;
    });
    const detail = "a part of the batch has failed";
    return again && errorOf({ code: again.code, status: again.status, outcome: "unknown", retryable: true, detail });
  }

  final(idempotencyKey: string): Result[] {
    return this.results.map(result => {
      if (!(result instanceof QuorateError)) return result;
      return Object.assign(this.lost && unsettled(result) ? inDoubt(result) : result, { idempotencyKey });
    });
  }
}
