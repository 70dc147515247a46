import { errorOf, Problem, QuorateError } from "./errors.js";
import { plain, serializable, strictDecoder } from "./json.js";

/** @internal An item, a change or the result of an operation, as the HTTP API has it. */
export interface Wire extends Partial<Problem> {
  type?: string;
  key?: string;
  key_b64?: string;
  value?: string;
  value_b64?: string;
  content_type?: string | undefined;
  expires?: string | undefined;
  revision?: string | undefined;
  lease?: string | undefined;
  previous?: string;
  initial?: boolean;
  more?: boolean;
  waiting?: string;
  error?: Problem;
  found?: boolean;
  created?: boolean;
  deleted?: number;
}

/** @internal */
export interface WirePage {
  items: Wire[];
  common_prefixes: string[];
  common_prefixes_b64?: string[];
  next?: string;
}

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** @internal Parses a response. Revisions become text first, because a number could round them. */
export function parse<T>(json: string | Uint8Array): T {
  const text = typeof json === "string" ? json : decoder.decode(json);
  return JSON.parse(text.replace(/([{,]\s*"(?:compacted_)?revision":\s*)(\d+)/g, '$1"$2"')) as T;
}

/** @internal Returns the bytes of a member that is either text or base64. */
export function bytesOf(text: string | undefined, b64: string | undefined): Uint8Array {
  if (b64 === undefined) return encoder.encode(text ?? "");
  const binary = atob(b64), data = new Uint8Array(binary.length);
  for (let i = 0; i < data.length; i++) data[i] = binary.charCodeAt(i);
  return data;
}

const bigintOf = (text: string | undefined): bigint | undefined => (text ? BigInt(text) : undefined);

/** A key as it was read. */
export class Item {
  readonly key: Uint8Array;
  /** Empty with keysOnly. */
  readonly value: Uint8Array;
  readonly version: bigint;
  readonly contentType: string | undefined;
  readonly expires: Date | undefined;
  /** Only in a keyspace. */
  readonly revision: bigint | undefined;
  readonly lease: bigint | undefined;

  /** @internal */
  constructor(wire: Wire, key = bytesOf(wire.key, wire.key_b64), value = bytesOf(wire.value, wire.value_b64)) {
    this.key = key;
    this.value = value;
    this.version = BigInt(wire.version ?? 0);
    this.contentType = wire.content_type;
    this.expires = wire.expires ? new Date(wire.expires) : undefined;
    this.revision = bigintOf(wire.revision);
    this.lease = bigintOf(wire.lease);
  }

  /** The key, decoded as UTF-8. */
  get keyText(): string {
    return decoder.decode(this.key);
  }

  /** The value, decoded as UTF-8. */
  get text(): string {
    return decoder.decode(this.value);
  }

  /** Returns the value, decoded as JSON. */
  json<T = unknown>(): T {
    return JSON.parse(strictDecoder.decode(this.value)) as T;
  }

  /** For JSON.stringify: bigints become decimal text, and bytes that are not UTF-8 keyBase64 or valueBase64. */
  toJSON(): Record<string, unknown> {
    return plain(this);
  }
}

/** A change of one key. Only a put has a value. */
export class Change extends Item {
  readonly type: "put" | "delete" | "touch";
  /** The version that was replaced, if the key existed. */
  readonly previous: bigint | undefined;
  /** Whether this is a part of the range's state, and not a write. */
  readonly initial: boolean;

  /** @internal */
  constructor(wire: Wire) {
    super(wire);
    this.type = wire.type as Change["type"];
    this.previous = bigintOf(wire.previous);
    this.initial = wire.initial ?? false;
  }
}

/** What a watch yields: one whole transaction, the state of the range, or no changes as a sign of life. */
export interface Changes {
  changes: Change[];
  /** To continue later, pass these two as since and cluster. */
  version: bigint;
  cluster: string | undefined;
  /** Why the watch is not current, if it is not. */
  waiting: string | undefined;
}

export interface Page {
  items: Item[];
  /** With a delimiter: those that are UTF-8 in order, then the others. */
  commonPrefixes: Uint8Array[];
  /** The cursor of the next page, if there is one. */
  next: string | undefined;
}

export interface QueryResult {
  gets: (Item | undefined)[];
  ranges: Page[];
}

export interface OpResult {
  version: bigint | undefined;
  created: boolean;
  deleted: boolean;
  expires: Date | undefined;
  /** Of an add: the counter's new value. */
  value: bigint | undefined;
  /** Of a get: the key, if it exists. */
  item: Item | undefined;
}

export interface TxnResult {
  /** Whether `then` was applied, and not `else`. */
  succeeded: boolean;
  version: bigint;
  results: OpResult[];
}

export interface Keyspace {
  name: string;
  prefix: Uint8Array;
  stage: "creating" | "loading" | "open" | "dropping";
  quotaBytes: number;
  defaultTtl: string | undefined;
  history: string | undefined;
  usage: { revision: bigint; compactedRevision: bigint; bytes: number; leases: number } | undefined;
}

export interface LeaseInfo {
  id: bigint;
  /** In milliseconds. */
  ttl: number;
  expires: Date;
  keys: number;
}

/** @internal */
export interface WireKeyspace extends Pick<Keyspace, "name" | "stage" | "history"> {
  prefix?: string;
  prefix_b64?: string;
  quota_bytes: number;
  default_ttl?: string;
  usage?: { revision: string; compacted_revision: string; bytes: number; leases: number };
}

/** @internal */
export function keyspaceOf(wire: WireKeyspace): Keyspace {
  const { name, stage, history, usage } = wire;
  return serializable({
    name, stage, history, prefix: bytesOf(wire.prefix, wire.prefix_b64), quotaBytes: wire.quota_bytes, defaultTtl: wire.default_ttl,
    usage: usage && serializable({
      revision: BigInt(usage.revision), compactedRevision: BigInt(usage.compacted_revision), bytes: usage.bytes, leases: usage.leases,
    }),
  });
}

/** @internal */
export function pageOf(wire: WirePage): Page {
  const binary = (wire.common_prefixes_b64 ?? []).map(b64 => bytesOf(undefined, b64));
  const commonPrefixes = [...wire.common_prefixes.map(text => encoder.encode(text)), ...binary];
  return serializable({ items: wire.items.map(item => new Item(item)), commonPrefixes, next: wire.next });
}

/** @internal */
export function resultOf(wire: Wire, op: unknown): OpResult {
  return serializable({
    version: bigintOf(wire.version), created: wire.created ?? false, deleted: Boolean(wire.deleted),
    expires: wire.expires ? new Date(wire.expires) : undefined,
    value: op === "add" ? bigintOf(wire.value) : undefined,
    item: op === "get" && wire.found ? new Item(wire) : undefined,
  });
}

/** @internal */
export function batchResultOf(wire: Wire, op: unknown): OpResult | QuorateError {
  return wire.code ? errorOf({ ...wire, code: wire.code }) : resultOf(wire, op);
}
