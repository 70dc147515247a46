// Tests against the nodes that the QUORATE_* variables name. test/clients installs the package and runs them.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { format, inspect } from "node:util";
import { Client, ConditionFailed, Conflict, Denied, FenceLost, NotApplied, NotFound } from "quorate";

const db = new Client();

async function all(items) {
  const found = [];
  for await (const item of items) found.push(item);
  return found;
}

test("the examples of the documentation print what they say", async () => {
  const code = [...readFileSync(process.env.PAGE, "utf8").matchAll(/```js\n(.*?)```/gs)].map(match => match[1]).join("");
  writeFileSync("examples.mjs", `export default async (db, console) => {\n${code}};`);
  const printed = [];
  await (await import(`${process.cwd()}/examples.mjs`)).default(db, { log: (...args) => printed.push(format(...args)) });
  assert.deepEqual(printed, [...code.matchAll(/console\.log\(.*\); \/\/ (.*)/g)].map(match => match[1]));
  assert.ok(printed.length > 5);
});

test("items keep their type and expiry", async () => {
  await db.put("typed", "", { contentType: "text/x", ttl: 3600e3 });
  const item = await db.get("typed");
  assert.deepEqual([item.contentType, item.value.length], ["text/x", 0]);
  assert.equal(Math.round((item.expires - Date.now()) / 3600e3), 1);
  await db.put("typed", "2", { keepExpiry: true, ifAbsent: false });
  assert.deepEqual((await db.get("typed")).expires, item.expires);
  assert.equal((await db.get("typed", { at: item.version })).text, "");
  await db.touch("typed", 0);
  assert.equal((await db.get("typed")).expires, undefined);
  await assert.rejects(db.get("missing", { wait: 50 }), NotFound);
});

test("false conditions report the version or the guard", async () => {
  const version = await db.put("taken", "text");
  await assert.rejects(db.put("taken", "2", { ifAbsent: true }), { name: "ConditionFailed", version, outcome: "not-applied" });
  await assert.rejects(db.txn({ if: [{ key: "taken", version }, { key: "none", atLeast: 1 }] }), { failedGuard: 1 });
  await assert.rejects(db.add("taken"), Conflict);
  await assert.rejects(db.put("taken", new Uint8Array(5 << 20)), NotApplied);
  const [failed, added] = await db.batch([{ op: "delete", key: "taken", ifMatch: version + 1n }, { op: "add", key: "n", delta: -(2n ** 60n) }]);
  assert.ok(failed instanceof ConditionFailed);
  assert.equal(added.value, -(2n ** 60n));
  const { results } = await db.txn({ if: [{ key: "taken", value: "other" }], else: [{ op: "get", key: "taken" }, { op: "get", key: "none" }] });
  assert.deepEqual(results.map(({ item }) => item && item.text), ["text", undefined]);
});

test("ranges", async () => {
  const keys = Array.from({ length: 1000 }, (_, i) => `r/${1000 + i}`);
  await db.batch(keys.map(key => ({ op: "put", key, value: key })));
  const scan = async options => (await all(db.scan({ prefix: "r/", ...options }))).map(item => item.keyText);
  assert.deepEqual(await scan({ page: 300, snapshot: true }), keys);
  assert.deepEqual(await scan({ page: 2, limit: 3, reverse: true, keysOnly: true }), keys.slice(-3).reverse());
  const [first] = (await db.query([], [{ prefix: "r/", limit: 999 }])).ranges;
  const [rest] = (await db.query([], [{ prefix: "r/", cursor: first.next }])).ranges;
  assert.deepEqual([rest.items.map(item => item.text), rest.next], [["r/1999"], undefined]);
  await assert.rejects(db.deleteRange({}), { code: "invalid" });
  assert.equal(await db.deleteRange({ start: "r/1", end: "r/2" }), 1000);
});

test("concurrent transactions lose no update", async () => {
  await Promise.all(Array.from({ length: 6 }, () => db.transact(async get => {
    const item = await get("doubled");
    return [{ op: "put", key: "doubled", value: `${item ? 2 * item.text : 1}` }];
  })));
  assert.equal((await db.get("doubled")).text, "32");
});

test("a lock is handed on, renewed, and lost", async () => {
  const first = await db.lock("lock", { ttl: "365d" });
  await assert.rejects(db.lock("lock"), ConditionFailed);
  const waiting = db.lock("lock", { ttl: "6s", wait: "1h" });
  await first.release();
  const second = await waiting, { expires } = await db.get("lock");
  await assert.rejects(first.put("out", "late"), FenceLost);
  while (+(await db.get("lock")).expires === +expires) await sleep(100);
  const lost = once(second.signal, "abort");
  await db.delete("lock");
  await lost;
  await assert.rejects(second.release(), FenceLost);
});

test("keys end with their lease", async () => {
  await db.setKeyspace("leased", { quotaBytes: 1 << 20 });
  const lease = await db.lease("leased", "1h");
  await db.put("leased/k", "v", { lease: lease.id });
  const item = await db.get("leased/k");
  assert.deepEqual([item.lease, item.revision], [lease.id, (await db.keyspace("leased")).usage.revision]);
  assert.deepEqual((await all(db.leases("leased"))).map(({ id, ttl, keys }) => [id, ttl, keys]), [[lease.id, 3600e3, 1]]);
  await db.renewLease("leased", lease.id);
  await lease.close();
  await assert.rejects(db.get("leased/k"), NotFound);
  assert.ok((await db.keyspaces()).some(({ name, quotaBytes }) => name === "leased" && quotaBytes === 1 << 20));
  await db.dropKeyspace("leased");
});

test("a token is needed, and never shown", async () => {
  await assert.rejects(new Client(undefined, { token: "qrt_wrong" }).get("k"), Denied);
  assert.doesNotMatch(inspect(db, { depth: null }), /qrt_/);
  assert.throws(() => new Client("h:1", { token: "qrt_secret\nmore" }), error => !error.message.includes("secret"));
});

test("JSON.stringify accepts results", async () => {
  const copy = result => JSON.parse(JSON.stringify(result));
  const done = await db.txn({ then: [{ op: "put", key: "json/a/1", value: new Uint8Array([255]) }, { op: "add", key: "json/n", delta: 1 }] });
  const version = `${done.version}`;
  assert.deepEqual([copy(done).version, copy(done).results[1].value], [version, "1"]);
  const { gets, ranges } = copy(await db.query(["json/a/1"], [{ prefix: "json/", delimiter: "/" }]));
  assert.deepEqual([gets, ranges[0].commonPrefixes], [[{ key: "json/a/1", valueBase64: "/w==", version }], ["json/a/"]]);
  assert.equal(copy(await db.batch([{ op: "put", key: "json/n", json: 1, ifAbsent: true }]))[0].version, version);
  for await (const result of db.watch({ key: "json/n", initial: true })) {
    assert.equal(copy(result).changes[0].value, "1");
    break;
  }
});

test("transact commits no decision that was made without a read", async () => {
  await db.putJSON("raced", 100);
  const impatient = async get => {
    const item = await Promise.race([get("raced"), undefined]);
    return [{ op: "put", key: "raced", json: (item ? item.json() : 0) + 10 }];
  };
  for (let i = 0; i < 2; i++) await db.transact(impatient, { idempotencyKey: "once" });
  await assert.rejects(new Client().transact(impatient, { idempotencyKey: "once" }), { name: "OutcomeUnknown" });
  assert.equal(await db.getJSON("raced"), 110);
});
