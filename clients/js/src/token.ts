import { wrong } from "./arguments.js";
import { TokenSource } from "./options.js";
import { readFile } from "./platform.js";
import { stopwatch } from "./time.js";

/** A fixed token, or the latest one that a function has returned. */
export class Token {
  private value: string | undefined;
  private readAt = -Infinity;
  private reading: Promise<void> | undefined;
  private readonly source: TokenSource | undefined;

  constructor(token: string | TokenSource | undefined) {
    if (typeof token === "function") this.source = token;
    else if (token !== undefined) this.value = bearer(token);
  }

  /** Returns the header Authorization. It calls the function if its last result is older than age. */
  async header(age = 1000): Promise<string | undefined> {
    if (this.source && performance.now() - this.readAt >= age) {
      this.reading ??= this.read(this.source).finally(() => (this.reading = undefined));
      await this.reading;
    }
    return this.value;
  }

  private async read(source: TokenSource): Promise<void> {
    this.value = bearer(await source() ?? "");
    this.readAt = performance.now();
  }
}

function bearer(token: unknown): string | undefined {
  if (typeof token !== "string" || !/^[!-~]*$/.test(token.trim())) throw wrong("token", "printable ASCII text", token);
  return token.trim() ? `Bearer ${token.trim()}` : undefined;
}

/** How long a token's file may be missing or empty, while it is replaced. */
const fileGrace = 2000;

export function tokenOfFile(path: string): TokenSource {
  let last: { token: string; age: () => number } | undefined;
  return async () => {
    try {
      const token = await readFile(path);
      if (bearer(token)) last = { token, age: stopwatch() };
    } catch (error) {
      if (!last) throw error;
    }
    return last && last.age() < fileGrace ? last.token : undefined;
  };
}
