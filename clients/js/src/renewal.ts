import { NotFound, OutcomeUnknown, QuorateError, Unavailable } from "./errors.js";
import { sleep, stopwatch } from "./time.js";

/** @internal Sends one renewal, which ends within the timeout. */
export type Renew = (timeout: number, signal: AbortSignal) => Promise<unknown>;

/** @internal Renews a lock or a lease after each third of its TTL, counted from when the last success was sent. */
export class Renewal {
  private readonly controller = new AbortController();
  /** Aborts when the renewals end. */
  readonly signal = this.controller.signal;

  /** Without expired, renewals continue when the TTL has passed. With it, they end with the error that it returns. */
  constructor(private readonly ttl: number, private age: () => number, renew: Renew, expired?: () => Error) {
    this.run(renew, expired).catch((error: unknown) => this.controller.abort(error));
  }

  get held(): boolean {
    return !this.signal.aborted && this.age() < this.ttl;
  }

  stop(): void {
    this.controller.abort();
  }

  private async run(renew: Renew, expired: (() => Error) | undefined): Promise<void> {
    for (let pause = this.ttl / 3 - this.age(); ;) {
      await sleep(pause, this.signal);
      this.signal.throwIfAborted();
      const sent = stopwatch(), left = this.ttl - this.age();
      if (left <= 0 && expired) throw expired();
      try {
        await renew(left > 0 ? left : this.ttl, this.signal);
        this.age = sent;
        pause = this.ttl / 3 - sent();
      } catch (error) {
        // An error of another kind is from the token's source, which may recover.
        if (error instanceof QuorateError && !error.retryable && error.status < 500) throw error;
        pause = Math.min(this.ttl / 10, 1000, expired ? this.ttl - this.age() : Infinity);
      }
    }
  }
}

/** A lease that Client.lease has granted. The cluster spares it during an outage, so renewals continue through one. */
export class Lease {
  /** Aborts when the lease is closed, or the cluster refuses a renewal. Its reason is then that error, such as NotFound. */
  readonly signal: AbortSignal;
  /** Pass it to put as lease. */
  readonly id: bigint;
  /** @internal */
  private readonly renewal: Renewal;
  /** @internal */
  private revoke: (() => Promise<unknown>) | undefined;

  /** @internal */
  constructor(id: bigint, renewal: Renewal, revoke: () => Promise<unknown>) {
    [this.id, this.renewal, this.revoke, this.signal] = [id, renewal, revoke, renewal.signal];
  }

  /** Whether the last renewal is less than a TTL old. If not, the lease may be gone. */
  get held(): boolean {
    return this.renewal.held;
  }

  /** Revokes the lease, or leaves it to expire if the cluster cannot be reached. Does nothing the second time. */
  async close(): Promise<void> {
    const revoke = this.revoke;
    this.revoke = undefined;
    this.renewal.stop();
    await revoke?.().catch((error: unknown) => {
      if (!(error instanceof NotFound || error instanceof Unavailable || error instanceof OutcomeUnknown)) throw error;
    });
  }
}
