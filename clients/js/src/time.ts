/** The longest delay of a timer. A longer one fires at once. */
const delayMax = 2 ** 31 - 1;

/** Resolves after the time, or as soon as the signal aborts. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise(resolve => {
    const deadline = new Deadline(ms, signal);
    const end = (): void => {
      deadline.end();
      resolve();
    };
    if (deadline.signal.aborted) end();
    else deadline.signal.addEventListener("abort", end);
  });
}

/** A signal that aborts after a time, or with the caller's signal. Its owner must end it. */
export class Deadline {
  private readonly controller = new AbortController();
  readonly signal = this.controller.signal;
  private timer: ReturnType<typeof setTimeout> | undefined;
  private readonly abort = (): void => this.controller.abort(new Error("timed out"));

  constructor(ms: number, private readonly parent?: AbortSignal) {
    if (parent?.aborted) this.abort();
    parent?.addEventListener("abort", this.abort);
    this.reset(ms);
  }

  /** Sets the time that is left. Without one, only the caller's signal aborts. */
  reset(ms?: number): void {
    clearTimeout(this.timer);
    if (ms !== undefined) this.timer = setTimeout(this.abort, Math.min(Math.max(ms, 0), delayMax));
  }

  end(): void {
    this.reset();
    this.parent?.removeEventListener("abort", this.abort);
    this.abort();
  }
}

/** Returns a function that returns the milliseconds since now. While a machine sleeps, one clock may stand still. */
export function stopwatch(): () => number {
  const steady = performance.now(), wall = Date.now();
  return () => Math.max(performance.now() - steady, Date.now() - wall);
}

/** Settles as the promise does, or resolves with undefined as soon as the signal aborts. */
export function until<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const abort = (): void => resolve(undefined);
    if (signal?.aborted) abort();
    signal?.addEventListener("abort", abort);
    promise.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort));
  });
}
