// JSON as the values of keys, and JSON of the client's results.

/** Encodes a value. It refuses values that JSON.stringify would turn into null or {}. */
export function stringify(value: unknown): string {
  const text: string | undefined = JSON.stringify(value, (_, member: unknown) => {
    if (typeof member === "number" && !Number.isFinite(member)) throw new TypeError(`value: JSON cannot hold ${member}`);
    for (const kind of [Map, Set, Promise, ArrayBuffer]) {
      if (member instanceof kind) throw new TypeError(`value: JSON cannot hold the content of this ${kind.name}`);
    }
    return member;
  });
  if (text === undefined) throw new TypeError(`value: JSON cannot hold the type ${typeof value}`);
  return text;
}

export function base64(data: Uint8Array): string {
  let binary = "";
  for (let i = 0; i < data.length; i += 8192) binary += String.fromCharCode(...data.subarray(i, i + 8192));
  return btoa(binary);
}

/** Throws for bytes that are not UTF-8. */
export const strictDecoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Returns the members of a result with bigints as decimal text, and bytes as text, or else as nameBase64. */
export function plain(result: object): Record<string, unknown> {
  return Object.fromEntries(Object.entries(result).map(([name, value]: [string, unknown]) => {
    const parts = [value].flat();
    if (!(parts[0] instanceof Uint8Array)) return [name, typeof value === "bigint" ? `${value}` : value];
    const encoded = (encode: (data: Uint8Array) => string): unknown =>
      Array.isArray(value) ? value.map(encode) : encode(value as Uint8Array);
    try {
      return [name, encoded(data => strictDecoder.decode(data))];
    } catch {
      return [`${name}Base64`, encoded(base64)];
    }
  }));
}

/** Makes JSON.stringify accept a result, which stays equal to a plain object. */
export function serializable<T extends object>(result: T): T {
  return Object.defineProperty(result, "toJSON", { value: () => plain(result) });
}
