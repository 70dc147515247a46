import { bytes, list, randomKey, txnBody } from "./arguments.js";
import { ConditionFailed, Conflict, OutcomeUnknown, QuorateError, unanswered } from "./errors.js";
import { base64, serializable } from "./json.js";
import { Data, Guard, Op } from "./options.js";
import { Item, TxnResult } from "./results.js";
import { sleep, stopwatch } from "./time.js";

type Ops = Iterable<Op> | undefined | void;
export type Decide = (get: (key: Data) => Promise<Item | undefined>) => Ops | Promise<Ops>;

/** A request that applies a decision. round counts the refused ones before it. */
interface Commit {
  round: number;
  body: string;
  age: () => number;
}

/** The cluster remembers a key for a little longer than ageMax. */
const ageMax = 540_000, countMax = 10_000, bytesMax = 32 << 20;

/** The commits that callers may repeat, by idempotency key. */
export class Commits {
  private readonly all = new Map<string, Commit>();
  private bytes = 0;

  get(key: string): Commit | undefined {
    const commit = this.all.get(key);
    return commit && commit.age() < ageMax ? commit : undefined;
  }

  add(key: string, commit: Commit): void {
    this.drop(key);
    this.bytes += commit.body.length;
    for (const [oldest, { age }] of this.all) {
      if (this.all.size < countMax && this.bytes <= bytesMax && age() < ageMax) break;
      this.drop(oldest);
    }
    this.all.set(key, commit);
  }

  private drop(key: string): void {
    this.bytes -= this.all.get(key)?.body.length ?? 0;
    this.all.delete(key);
  }
}

/** The keys that the client chooses are unique, so any client of the program may repeat their commits. */
const randomPrefix = "quorate-transact-", inDoubt = new Commits();

/** What a call of transact needs from its client. */
interface Store {
  find(key: Uint8Array): Promise<Item | undefined>;
  send(body: string, idempotencyKey: string): Promise<TxnResult>;
  commits: Commits;
  timeout: number;
  signal: AbortSignal | undefined;
}

/** The reads on which a decision rests. */
class Reads {
  readonly guards: Guard[] = [];
  readonly errors: unknown[] = [];
  private readonly all = new Map<string, Promise<Item | undefined>>();
  private readonly versions: string[] = [];

  constructor(private readonly store: Store) {}

  /** A key that is read again is the same. */
  get(given: Data): Promise<Item | undefined> {
    const key = bytes(given, "key"), name = base64(key);
    const known = this.all.get(name);
    if (known) return known;
    const read = this.store.find(key);
    this.all.set(name, read);
    read.then(item => {
      this.guards.push(item ? { key, version: item.version } : { key, exists: false });
      this.versions.push(`${name} ${item?.version}`);
    }, (error: unknown) => this.errors.push(error));
    return read;
  }

  /** Waits for all reads, and throws if one has failed. Reports whether they had ended already. */
  async complete(): Promise<boolean> {
    const ended = this.guards.length === this.all.size;
    await Promise.all(this.all.values());
    return ended;
  }

  describe(): string {
    return this.versions.sort().join();
  }
}

/** One call of Client.transact. */
export class Transact {
  private readonly key: string;
  private readonly commits: Commits;
  private readonly age = stopwatch();
  private round = 0;

  constructor(private readonly store: Store, private readonly given: string | undefined) {
    this.key = given ?? randomPrefix + randomKey();
    this.commits = this.key.startsWith(randomPrefix) ? inDoubt : store.commits;
  }

  async run(decide: Decide): Promise<TxnResult> {
    const earlier = await this.resume();
    if (earlier) return earlier;
    for (let before = ""; ; await sleep(Math.random() * 100, this.store.signal)) {
      const reads = new Reads(this.store);
      try {
        return await this.decideOnce(decide, reads);
      } catch (error) {
        if (!(error instanceof ConditionFailed) || this.age() >= this.store.timeout) throw error;
        // A condition of the function's own is final when it has failed twice in the same way: the first time, it
        // may rest on an outdated read.
        const own = (error.failedGuard ?? Infinity) >= reads.guards.length;
        const refusal = `${error.failedGuard} ${error.version} ${reads.describe()}`;
        if (own && refusal === before) throw error;
        before = refusal;
      }
    }
  }

  /** Repeats the commit of an earlier call with the same key. Returns its result, or undefined to decide anew. */
  private async resume(): Promise<TxnResult | undefined> {
    const commit = this.commits.get(this.key);
    if (!commit && this.given && this.commits === inDoubt) throw this.unknown("this program does not remember the transaction");
    try {
      return commit && await this.send(commit);
    } catch (error) {
      if (error instanceof ConditionFailed) return undefined;
      throw error instanceof Conflict || error instanceof OutcomeUnknown ? error : this.unknown("it could not be repeated", error);
    }
  }

  private async decideOnce(decide: Decide, reads: Reads): Promise<TxnResult> {
    let then: Op[];
    try {
      then = list(await decide(key => reads.get(key)) ?? [], "the result of decide");
    } catch (error) {
      if (reads.guards.length > 1 && reads.errors.length === 0) await this.confirm(reads.guards, error);
      throw error;
    }
    if (!await reads.complete()) { // the function has decided without some; next time it gets them at once
      if (this.age() < this.store.timeout) return this.decideOnce(decide, reads);
      throw unanswered(false, { detail: "the function of transact did not wait for its reads" });
    }
    if (reads.guards.length + then.length === 0) return serializable({ succeeded: true, version: 0n, results: [] });
    const body = txnBody(reads.guards.length > 0 ? { if: reads.guards, then } : { then });
    return this.send({ round: this.round, body, age: stopwatch() });
  }

  /** Throws ConditionFailed if the function may have failed because its reads were of different moments. */
  private async confirm(guards: Guard[], cause: unknown): Promise<void> {
    await this.store.send(txnBody({ if: guards }), randomKey()).catch((error: unknown) => {
      this.store.signal?.throwIfAborted();
      throw error instanceof OutcomeUnknown ? unanswered(false, { detail: "the reads could not be confirmed", cause }) : error;
    });
  }

  private async send(commit: Commit): Promise<TxnResult> {
    this.round = commit.round + 1;
    if (this.given) this.commits.add(this.key, commit);
    try {
      return await this.store.send(commit.body, `${this.key}.${commit.round}`);
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      if (error.code === "idempotency_mismatch") throw this.unknown("another call has used its idempotency key", error);
      if (error instanceof OutcomeUnknown) this.commits.add(this.key, commit);
      error.idempotencyKey = error instanceof OutcomeUnknown ? this.key : this.given;
      throw error;
    }
  }

  private unknown(why: string, cause?: unknown): QuorateError {
    const error = unanswered(true, { detail: `an earlier call may have been applied, and ${why}: read the keys`, cause });
    error.idempotencyKey = this.key;
    return error;
  }
}
