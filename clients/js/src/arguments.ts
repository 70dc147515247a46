// Checks arguments, and converts them to their form in the HTTP API. Callers may have no type checker.

import { base64, stringify } from "./json.js";
import { Txn } from "./options.js";

type Scalar = string | number | boolean | Uint8Array;
type Convert = (value: unknown, name: string) => Scalar | Scalar[];

/** Converted arguments, by their names in the client. */
export type Fields = Record<string, Scalar | Scalar[] | undefined>;

const encoder = new TextEncoder();

/** Returns the error for an argument. It does not show the value, which may be secret. */
export function wrong(name: string, want: string, value: unknown): TypeError {
  const got = value === undefined || value === null ? String(value) : value === "" ? "empty text" : `this ${typeof value}`;
  return new TypeError(`${name}: want ${want}, not ${got}`);
}

/** Returns a copy, so that a retry sends the same bytes even if the caller changes its own. */
export function bytes(value: unknown, name: string): Uint8Array {
  if (typeof value === "string") {
    if (/\p{Surrogate}/u.test(value)) throw wrong(name, "text without a lone surrogate", value);
    return encoder.encode(value);
  }
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  if (value instanceof ArrayBuffer) return new Uint8Array(value).slice();
  throw wrong(name, "a string or a Uint8Array", value);
}

const units: Record<string, number> = { w: 6048e5, d: 864e5, h: 36e5, m: 6e4, s: 1e3, ms: 1, us: 1e-3, ns: 1e-6 };

const warned = new Set<string>();

/** Warns once for each option whose number is so small that it was probably meant as seconds. */
function warnOfSeconds(value: number, name: string): void {
  if (value === 0 || value >= 1000 || warned.has(name)) return;
  warned.add(name);
  console.warn(`quorate: ${name}: ${value} means ${value} milliseconds; write "${value}s" or "${value}ms" to name the unit`);
}

export function milliseconds(value: unknown, name: string): number {
  if (typeof value === "number" && value >= 0 && value <= Number.MAX_SAFE_INTEGER) {
    warnOfSeconds(value, name);
    return value;
  }
  if (typeof value !== "string" || !/^(0|(\d+(\.\d+)?(ms|us|ns|[wdhms]))+)$/.test(value)) {
    throw wrong(name, 'milliseconds, or text such as "90s" or "1h30m"', value);
  }
  return [...value.matchAll(/([\d.]+)([a-z]+)/g)].reduce((sum, [, n, unit]) => sum + Number(n) * (units[unit ?? ""] ?? 0), 0);
}

/** Rounds up, because 0 has a meaning of its own. */
export const durationText = (ms: number): string => `${Math.ceil(ms)}ms`;
export const duration: Convert = (value, name) => durationText(milliseconds(value, name));

function decimal(pattern: RegExp, want: string): (value: unknown, name: string) => string {
  return (value, name) => {
    if ((typeof value === "bigint" || typeof value === "string") && pattern.test(`${value}`)) return `${value}`;
    throw wrong(name, want, value);
  };
}

const version = decimal(/^\d+$/, "a version as a bigint or decimal text");
const signed = decimal(/^-?\d+$/, "a bigint or a safe integer");
const integer: Convert = (value, name) => signed(Number.isSafeInteger(value) ? `${value}` : value, name);
export const leaseId = decimal(/^-?[1-9]\d*$/, "the id of a lease as a bigint or decimal text");

function only(test: (value: unknown) => boolean, want: string): Convert {
  return (value, name) => {
    if (!test(value)) throw wrong(name, want, value);
    return value as Scalar;
  };
}

const flag = only(value => typeof value === "boolean", "true or false");
const count = only(value => Number.isSafeInteger(value) && (value as number) >= 0, "a whole number");
const text = only(value => typeof value === "string" && /^[ -~]*[!-~][ -~]*$/.test(value), "printable ASCII text");

/** An empty list would select all keys. */
const someBytes: Convert = (value, name) =>
  Array.isArray(value) && value.length > 0 ? value.map(each => bytes(each, name)) : bytes(value, name);

/** These restrict a call. If undefined counted as absent, a missing variable would lift the restriction. */
const conditions: Record<string, Convert> = {
  ifMatch: decimal(/^[1-9]\d*$/, "a version above 0, as a bigint or decimal text"), ifAbsent: flag,
  version, exists: flag, atLeast: integer, atMost: integer, unchangedSince: version, at: version, minVersion: version,
  maxStaleness: duration, key: someBytes, prefix: someBytes, start: bytes, end: bytes, value: bytes, op: text,
  delta: integer, lease: leaseId, all: flag, atomic: flag, idempotencyKey: text, fence: text, json: stringify,
};

const settings: Record<string, Convert> = {
  ttl: duration, wait: duration, defaultTtl: duration, history: duration, since: version,
  keepExpiry: flag, reverse: flag, keysOnly: flag, snapshot: flag, initial: flag, touches: flag,
  limit: count, page: count, quotaBytes: count, delimiter: bytes,
  contentType: text, consistency: text, cursor: text, cluster: text, events: text,
};

/** Converts an object with some of the names, which spaces separate. Names without a conversion are left out. */
export function fields(given: unknown, names: string): Fields {
  if (typeof given !== "object" || given === null || Symbol.iterator in given || given instanceof Promise) {
    throw wrong("options", "an object", given);
  }
  const known = names.split(" "), converted: Fields = {};
  for (const name of Object.keys(given)) {
    if (!known.includes(name)) throw new TypeError(`unknown option ${name}: want one of ${known.join(", ")}`);
  }
  for (const name of known.filter(name => name in given)) {
    const value = (given as Record<string, unknown>)[name];
    const convert = conditions[name] ?? (value === undefined ? undefined : settings[name]);
    if (convert) converted[name] = convert(value, name);
  }
  return converted;
}

export function list<T>(given: Iterable<T>, name: string): T[] {
  if (typeof given !== "object" || given === null || !(Symbol.iterator in given) || ArrayBuffer.isView(given)) {
    throw wrong(name, "a list", given);
  }
  return [...given];
}

const snakeCase = (name: string): string => name.replace(/[A-Z]/g, letter => `_${letter.toLowerCase()}`);

export const randomKey = (): string => base64(crypto.getRandomValues(new Uint8Array(18)));

export function percentEncode(data: Uint8Array): string {
  return Array.from(data, byte => {
    const char = String.fromCharCode(byte);
    return /[\w./-]/.test(char) ? char : `%${byte.toString(16).padStart(2, "0").toUpperCase()}`;
  }).join("");
}

export function target(path: string, query: Fields): string {
  const pairs = Object.entries(query).flatMap(([name, value]) => (value === undefined ? [] : [value].flat()).map(
    each => `${snakeCase(name)}=${each instanceof Uint8Array ? percentEncode(each) : encodeURIComponent(each)}`));
  return pairs.length > 0 ? `${path}?${pairs.join("&")}` : path;
}

/** The key goes in base64url, because fetch rewrites paths such as a/../b. */
export function keyTarget(key: unknown, query: Fields = {}): string {
  const encoded = base64(bytes(key, "key")).replace(/\+/g, "-").replace(/\//g, "_").replace(/=/g, "");
  return target(`/v1/kv/${encoded}`, { enc: "base64url", ...query });
}

export function keyspacePath(name: unknown): string {
  if (typeof name !== "string" || /^\.{0,2}$/.test(name)) throw wrong("keyspace", "its name", name);
  return `/v1/keyspaces/${encodeURIComponent(name)}`;
}

export function toJSON(converted: Fields): Record<string, unknown> {
  return Object.fromEntries(Object.entries(converted).map(([name, value]) =>
    value instanceof Uint8Array ? [`${snakeCase(name)}_b64`, base64(value)] : [snakeCase(name), value]));
}

/** Returns an operation in the form of the HTTP API. */
export function opJSON(op: unknown): Record<string, unknown> {
  const { json, ...rest } = fields(op, "op key value json delta ttl keepExpiry lease contentType ifMatch ifAbsent");
  if (json === undefined) return toJSON(rest);
  if ("value" in rest) throw new TypeError("an operation has a value or json, not both");
  return toJSON({ contentType: "application/json", ...rest, value: bytes(json, "json") });
}

const guardJSON = (guard: unknown): Record<string, unknown> =>
  toJSON(fields(guard, "key version exists value atLeast atMost prefix start end unchangedSince"));

export function txnBody(txn: Txn): string {
  fields(txn, "if then else");
  const sent: Record<string, unknown> = {};
  for (const part of ["if", "then", "else"] as const) {
    if (!(part in txn)) continue;
    const entries = list<unknown>(txn[part] as Iterable<unknown>, part);
    if (entries.length > 0) sent[part] = entries.map(part === "if" ? guardJSON : opJSON);
    else if (part === "if") throw new TypeError("if: the list is empty; leave it out to write without a condition");
  }
  return JSON.stringify(sent);
}
