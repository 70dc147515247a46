import { until } from "./time.js";

interface Waiter {
  admit: () => void;
  next?: Waiter;
}

/** Bounds the calls that use a connection. Time in its queue counts only while the cluster serves no call. */
export class Turns {
  private first: Waiter | undefined;
  private last: Waiter | undefined;
  private servedAt = -Infinity;

  constructor(private free: number) {}

  /** Returns the time from which the call's timeout counts. It needs no timer: the calls ahead end sooner. */
  async take(signal: AbortSignal | undefined): Promise<number> {
    if (this.free > 0) {
      this.free--;
      await Promise.resolve(); // the caller may go on making calls for a long time, and none is sent before that
      return performance.now();
    }
    const began = performance.now();
    const turn = new Promise<void>(admit => {
      const waiter = { admit };
      if (this.first && this.last) this.last.next = waiter;
      else this.first = waiter;
      this.last = waiter;
    });
    await until(turn, signal);
    if (signal?.aborted) {
      void turn.then(() => this.release());
      throw signal.reason;
    }
    return Math.max(began, this.servedAt);
  }

  served(): void {
    this.servedAt = performance.now();
  }

  release(): void {
    const waiter = this.first;
    this.first = waiter?.next;
    if (waiter) waiter.admit();
    else this.free++;
  }
}
