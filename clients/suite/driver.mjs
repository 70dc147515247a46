// Makes the calls of cases.json with the JavaScript client.
import { createInterface } from "node:readline";
import { Client, QuorateError } from "quorate";

const decode = word => Buffer.from(word.replace(/%(..)/g, (_, hex) => String.fromCharCode(parseInt(hex, 16))), "latin1");
const encode = word => (word instanceof Uint8Array ? Buffer.from(word).toString("hex").replace(/../g, "%$&") : `${word}`);
const versions = items => items.flatMap(item => [item.key, item.version]);
let db, lock;

async function watch(options, count) {
  const all = [];
  for await (const { changes } of db.watch(options)) {
    all.push(...changes);
    if (all.length >= count) return versions(all);
  }
}

const calls = {
  async connect(timeout, ...urls) {
    db = new Client(urls.map(String), { timeout: Number(timeout) });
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
  async lock(key) {
    lock = await db.lock(key, { ttl: "1h" });
    return [lock.version];
  },
  "locked-put": async (key, value) => [await lock.put(key, value)],
  watch: (prefix, since, count) => watch({ prefix, since: BigInt(since) }, Number(count)),
  state: prefix => watch({ prefix, initial: true }, 0),
};

async function main() {
  for await (const line of createInterface({ input: process.stdin })) {
    const [name, ...args] = line.split(" ");
    try {
      console.log(["ok", ...(await calls[name](...args.map(decode))).map(encode)].join(" "));
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      console.log(`error ${error.code} ${error.outcome}`);
    }
  }
  process.exit(); // a lock may still be renewed
}

main();
