const tokensMax = 20, tokensPerSecond = 2;

/** Keeps the retries of all calls of a client from multiplying the load on a cluster that is failing. */
export class RetryBudget {
  private tokens = tokensMax;
  private at = performance.now();

  /** Takes a token for a retry, and reports whether there was one. */
  take(): boolean {
    const now = performance.now();
    this.tokens = Math.min(this.tokens + (now - this.at) / 1000 * tokensPerSecond, tokensMax);
    this.at = now;
    if (this.tokens < 1) return false;
    this.tokens--;
    return true;
  }

  /** Earns the tokens for a call that the cluster has served. */
  succeeded(retried: boolean): void {
    this.tokens = Math.min(this.tokens + (retried ? 2 : 0.1), tokensMax);
  }
}

/** Returns the pause for a Retry-After: up to half as long again, so that refused clients do not return together. */
export function spread(retryAfter: number): number {
  return retryAfter * (1 + Math.random() / 2);
}
