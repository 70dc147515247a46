import { wrong } from "./arguments.js";

/** A fixed token, or the latest one that a function has returned. */
export class Token {
  private value: string | undefined;
  private readAt = -Infinity;
  private reading: Promise<void> | undefined;
  private readonly source: (() => string | Promise<string>) | undefined;

  constructor(token: string | (() => string | Promise<string>) | undefined) {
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

  private async read(source: () => string | Promise<string>): Promise<void> {
    try {
      this.value = bearer(await source()) ?? this.value;
    } catch (error) {
      if (this.value === undefined) throw error; // otherwise the token's file may be in the middle of a change
    }
    this.readAt = performance.now();
  }
}

function bearer(token: unknown): string | undefined {
  if (typeof token !== "string" || !/^[!-~]*$/.test(token.trim())) throw wrong("token", "printable ASCII text", token);
  return token.trim() ? `Bearer ${token.trim()}` : undefined;
}

/** Reads a file in Node.js. The module's name is a variable, so that bundlers for browsers leave it alone. */
export async function readFile(path: string): Promise<string> {
  const name = "node:fs/promises";
  const fs = await import(/* webpackIgnore: true */ /* @vite-ignore */ name) as {
    readFile(path: string, encoding: string): Promise<string>;
  };
  return fs.readFile(path, "utf8");
}
