// Makes the calls of cases.json with the JavaScript client.
import { createInterface } from "node:readline";
import { Client, QuorateError } from "quorate";

const decode = word => Buffer.from(word.replace(/%(..)/g, (_, hex) => String.fromCharCode(parseInt(hex, 16))), "latin1");
const encode = word => (word instanceof Uint8Array ? Buffer.from(word).toString("hex").replace(/../g, "%$&") : `${word}`);
const versions = items => items.flatMap(item => [item.key, item.version]);
let db, lock, repeat;

async function watch(options, count) {
  const all = [];
  for await (const { changes } of db.watch(options)) {
    all.push(...changes);
    if (all.length >= count) return versions(all);
  }
}

async function batch(keys, options) {
  const results = await db.batch(keys.map(key => ({ op: "add", key, delta: 1 })), options);
  repeat = () => batch(keys, { idempotencyKey: results.find(result => result.outcome).idempotencyKey });
  return results.map(result => result.outcome || result.value);
}

async function transact(decide, options) {
  await db.transact(decide, options).catch(error => {
    repeat = () => transact(decide, { idempotencyKey: error.idempotencyKey });
    throw error;
  });
  return [];
}

const calls = {
  async connect(timeout, ...urls) {
    db = new Client(urls.map(String), { timeout: `${timeout}ms` });
    return [];
  },
  async get(key) {
    const item = await db.get(key);
    return [item.value, item.version];
  },
  put: async (key, value, version) => [await db.put(key, value, version ? { ifMatch: BigInt(version) } : {})],
  add: async (key, delta) => [await db.add(key, BigInt(delta))],
  create: async (...keys) => [(await db.txn({ then: keys.map(key => ({ op: "put", key, value: "v", ifAbsent: true })) })).version],
  async scan(prefix) {
    const items = [];
    for await (const item of db.scan({ prefix, page: 2 })) items.push(item);
    return versions(items);
  },
  async lock(key, wait = 0) {
    lock = await db.lock(key, { ttl: "1h", wait: `${wait}ms` });
    return [lock.version];
  },
  "locked-put": async (key, value) => [await lock.put(key, value)],
  watch: (prefix, since, count) => watch({ prefix, since: BigInt(since) }, Number(count)),
  state: prefix => watch({ prefix, initial: true }, 0),
  batch: (...keys) => batch(keys),
  append: (key, text, ...absent) => transact(async get => {
    const item = await get(key).catch(() => undefined);
    const claims = absent.map(key => ({ op: "put", key, value: "", ifAbsent: true }));
    return [{ op: "put", key, value: `${item ? item.text : ""}${text}` }, ...claims];
  }),
  repeat: () => repeat(),
  "delete-range": async (start, end) => [await db.deleteRange({ start, end })],
  async folders(prefix) {
    const names = [];
    for await (const { items, commonPrefixes } of db.pages({ prefix, delimiter: "/", page: 1 })) {
      names.push(...items.map(item => item.key), ...commonPrefixes);
    }
    return names;
  },
  async "copy-json"(from, to) {
    const value = await db.getJSON(from);
    if (value === undefined) return ["missing"];
    await db.putJSON(to, value);
    return [(await db.find(to)).contentType];
  },
  async burst(key, count) {
    await Promise.all(Array.from({ length: Number(count) }, () => db.add(key)));
    return [];
  },
  async outage(prefix, since) {
    let waited;
    for await (const { waiting } of db.watch({ prefix, since: BigInt(since) })) {
      if (waited && !waiting) return [];
      waited = waiting;
    }
  },
};

async function main() {
  for await (const line of createInterface({ input: process.stdin })) {
    const [name, ...args] = line.split(" ");
    try {
      console.log(["ok", ...(await calls[name](...args.map(decode))).map(encode)].join(" "));
    } catch (error) {
      if (error instanceof TypeError) console.log("error invalid not-applied");
      else if (error instanceof QuorateError) console.log(`error ${error.code} ${error.outcome}`);
      else throw error;
    }
  }
  process.exit(); // a lock may still be renewed
}

main();
