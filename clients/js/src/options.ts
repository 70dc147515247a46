/** A key or a value. Text is sent as UTF-8. */
export type Data = string | Uint8Array | ArrayBuffer;

/** Milliseconds, or text such as "90s", "1h30m" or "30d". */
export type Duration = number | string;

/** A version, or its decimal text. A number cannot hold one. */
export type Version = bigint | string;

export type TokenSource = () => string | null | undefined | Promise<string | null | undefined>;

export interface ClientOptions {
  /**
   * A token, or a function that returns the current one. It is called each second, and after a refusal. While it
   * returns none, requests have no token; if it throws, so does the call.
   */
  token?: string | TokenSource | undefined;
  /** In Node.js: a file with the token, which is read again like a function. */
  tokenFile?: string | undefined;
  /** The limit for each call, retries included. The default is 10 seconds. */
  timeout?: Duration | undefined;
  /** Writes are applied only while this lock is held: `Lock.fence`, or QUORATE_FENCE. */
  fence?: string;
  /** Replaces the global fetch, as for client certificates. */
  fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined;
}

export interface CallOptions {
  signal?: AbortSignal | undefined;
}

export interface WriteOptions extends CallOptions {
  /** Writes with the same key are applied once within ten minutes. By default, each call has its own. */
  idempotencyKey?: string;
}

export interface ReadOptions extends CallOptions {
  consistency?: "linearizable" | "stale" | undefined;
  maxStaleness?: Duration;
  minVersion?: Version;
  /** Reads the state as of this version. */
  at?: Version;
}

export interface GetOptions extends ReadOptions {
  /** How long to wait for the key to exist, at most 60 seconds. */
  wait?: Duration | undefined;
}

export interface IfMatch {
  /** Writes only if the key has this version. */
  ifMatch?: Version;
}

export interface Expiry {
  ttl?: Duration | undefined;
  /** A key that exists keeps its expiry, and ttl counts only for a new one. */
  keepExpiry?: boolean | undefined;
  /** In a keyspace: the id of a lease with which the key ends. */
  lease?: bigint | string;
}

export interface PutFields extends IfMatch, Expiry {
  /** Writes only if the key does not exist. */
  ifAbsent?: boolean;
  contentType?: string | undefined;
}

export interface PutOptions extends WriteOptions, PutFields {
  /** With ifAbsent: how long to wait until the key is deleted or expires, at most 60 seconds. */
  wait?: Duration | undefined;
}

/** The keys with a prefix, or from start to before end. */
export interface Range {
  prefix?: Data;
  start?: Data;
  end?: Data;
}

export interface DeleteRangeOptions extends WriteOptions, Range {
  all?: boolean;
  /** Deletes up to 1,000 keys at one version, or none. */
  atomic?: boolean;
}

export interface Listing extends Range {
  limit?: number | undefined;
  reverse?: boolean | undefined;
  keysOnly?: boolean | undefined;
  /** For pages and query: keys that contain it after the prefix are folded into commonPrefixes. */
  delimiter?: Data | undefined;
}

export interface QueryRange extends Listing {
  /** `Page.next` of the page before. */
  cursor?: string | undefined;
}

export interface ScanOptions extends ReadOptions, Listing {
  /** Items in each request. The default is 1,000. */
  page?: number | undefined;
  /** All pages are one consistent state. */
  snapshot?: boolean | undefined;
}

export interface WatchOptions extends CallOptions, Omit<Range, "prefix"> {
  key?: Data | readonly Data[];
  prefix?: Data | readonly Data[];
  /** Continues after this `Changes.version`. Pass its `cluster` too. */
  since?: Version | undefined;
  cluster?: string | undefined;
  /** Begins with a put for every key of the range. It does not go with since. */
  initial?: boolean | undefined;
  keysOnly?: boolean | undefined;
  /** Also reports changes of the expiry alone. */
  touches?: boolean | undefined;
  events?: "delete" | undefined;
}

export interface LockOptions extends CallOptions {
  /** How long others wait if this program dies. The default is 15 seconds. */
  ttl?: Duration | undefined;
  /** How long to wait while another client holds the lock. By default, the call fails at once. */
  wait?: Duration | undefined;
  /** What others can read from the key. */
  value?: Data | undefined;
}

export interface KeyspaceOptions extends CallOptions {
  prefix?: Data;
  quotaBytes?: number | undefined;
  defaultTtl?: Duration | undefined;
  history?: Duration | undefined;
}

/** An operation of a transaction or a batch. Batches have no get. */
export type Op =
  | ({ op: "put"; key: Data; value: Data } & PutFields)
  | ({ op: "put"; key: Data; json: unknown } & PutFields)
  | ({ op: "add"; key: Data; delta: bigint | number; ifAbsent?: boolean } & IfMatch & Expiry)
  | ({ op: "touch"; key: Data; ttl: Duration } & IfMatch)
  | ({ op: "delete"; key: Data } & IfMatch)
  | { op: "get"; key: Data };

/** A condition of a transaction. */
export type Guard =
  | { key: Data; version: Version }
  | { key: Data; exists: boolean }
  | { key: Data; value: Data }
  | { key: Data; atLeast: bigint | number }
  | { key: Data; atMost: bigint | number }
  | (Range & { unchangedSince: Version });

export interface Txn {
  if?: Iterable<Guard>;
  then?: Iterable<Op>;
  else?: Iterable<Op>;
}
