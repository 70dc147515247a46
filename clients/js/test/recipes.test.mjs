// Runs the code in docs/recipes.md against the nodes that the QUORATE_* variables name.
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, ConditionFailed } from "quorate";

const db = new Client();
const together = (length, work) => Promise.all(Array.from({ length }, (_, i) => work(i)));
const items = async prefix => (await db.query([], [{ prefix }])).ranges[0].items;
let page;

before(async () => {
  const blocks = readFileSync(process.env.RECIPES, "utf8").matchAll(/```js\n(.*?)```/gs);
  writeFileSync("recipes.mjs", Array.from(blocks, match => match[1]).join(""));
  page = await import(`${process.cwd()}/recipes.mjs`);
});

test("rate limiter", async () => {
  const began = Date.now();
  assert.equal((await together(12, () => page.allowed("ann", 5))).filter(Boolean).length, 5);
  assert.ok((await db.get("rate/ann")).expires - began > 50e3);
});

test("work queue", async () => {
  await together(12, i => page.enqueue(`${i}`));
  const expired = await page.claim("50ms");
  while (await db.find(`queue/claims/${expired.job}`)) await sleep(50);
  await assert.rejects(page.finish(expired), ConditionFailed);
  await together(3, async () => {
    for (let won = await page.claim(); won; won = await page.claim()) {
      await page.finish(won, [{ op: "add", key: `done/${won.payload}`, delta: 1 }]);
    }
  });
  assert.deepEqual([(await items("done/")).map(item => item.text), await items("queue/")], [Array(12).fill("1"), []]);
});

test("sessions", async () => {
  const began = Date.now(), token = await page.logIn("ann"), [{ key }] = await items("sessions/");
  await db.touch(key, "10m");
  assert.deepEqual([await page.userOf(token), await page.userOf("guess")], ["ann", undefined]);
  assert.ok((await db.get(key)).expires - began > 1700e3);
  await page.logOut(token);
  assert.equal(await page.userOf(token), undefined);
  const busy = await page.logIn("bob", 1800, 0.2);
  while (await page.userOf(busy)) await sleep(50);
});

test("configuration", async () => {
  await db.put("config/host", "a");
  const settings = page.follow("config/");
  assert.deepEqual((await settings.next()).value, { host: "a" });
  await db.txn({ then: [{ op: "delete", key: "config/host" }, { op: "put", key: "config/port", value: "1" }] });
  assert.deepEqual((await settings.next()).value, { port: "1" });
  await settings.return();
});

test("secondary index", async () => {
  const errors = await together(4, i => page.saveUser(`${i}`, { email: "ann@example.com", city: "Biel" }).catch(String));
  assert.equal(errors.filter(error => /another user/.test(error)).length, 3);
  const ann = await page.idByEmail("ann@example.com");
  await page.saveUser(ann, { email: "ann@example.org", city: "Biel/Bienne" });
  assert.deepEqual([await page.idsInCity("Biel"), await page.idsInCity("Biel/Bienne")], [[], [ann]]);
  await page.saveUser(ann, null);
  assert.deepEqual([await items("by-"), await items("users/")], [[], []]);
});
