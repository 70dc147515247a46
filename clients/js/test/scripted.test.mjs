// Tests with a scripted fetch. They need no cluster.
import assert from "node:assert/strict";
import dns from "node:dns/promises";
import { getEventListeners, once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Denied, FenceLost, NotFound, OutcomeUnknown } from "quorate";

const answer = (status, ...lines) => ({ status, body: lines.map(line => `${JSON.stringify(line)}\n`).join("") });
const ok = (...lines) => answer(200, ...lines);
const refuse = (status, code) => answer(status, { code, retryable: status >= 500 });
const lose = () => Promise.reject(new TypeError("fetch failed"));
const hang = ({ signal }) => once(signal, "abort").then(lose);
const put = (key, more) => ({ type: "put", key, value: "v", version: "3", ...more });

/** Returns a client whose nodes answer with one step after the other, and then repeat the last. */
function scripted(steps, options = {}, clusters = { a: "c1" }) {
  const requests = [];
  async function fetch(url, init) {
    const { hostname, pathname, searchParams } = new URL(url), cluster = clusters[hostname];
    if (!cluster) return lose();
    let step = ok();
    if (pathname !== "/livez" && ![null, cluster].includes(init.headers.get("Quorate-Expect-Cluster"))) {
      step = refuse(421, "wrong_cluster");
    } else if (pathname !== "/livez") {
      requests.push({ hostname, query: searchParams, headers: init.headers });
      step = steps[Math.min(requests.length, steps.length) - 1];
    }
    const { status, body } = typeof step === "function" ? await step(init) : step;
    return new Response(body, { status, headers: { "Quorate-Version": "7", "Quorate-Cluster": cluster } });
  }
  const sent = name => requests.map(({ headers }) => headers.get(name));
  return { db: new Client(Object.keys(clusters), { timeout: "1m", ...options, fetch }), requests, sent, clusters };
}

async function eventually(holds) {
  while (!holds()) await sleep(5);
}

test("a missing or misspelt condition sends nothing", async () => {
  const { db, requests } = scripted([ok()]);
  const calls = [
    () => db.put("k", 5), () => db.put("k\ud800", "v"), () => db.put("k", "v", 7n), () => db.put("k", "v", { ifmatch: 7n }),
    () => db.put("k", "v", { ifMatch: 7 }), () => db.put("k", "v", { ifMatch: 0n }), () => db.add("n", 2 ** 53),
    () => db.txn({ if: [], then: [] }), () => db.txn({ if_: [], then: [] }), () => db.touch("k", "1"), () => db.touch("k"),
    () => db.deleteRange({ prefix: [] }), () => db.deleteRange({ start: "" }), () => db.dropKeyspace(".."), () => db.query("abc"),
    () => db.add("n", undefined), () => db.scan({ delimiter: "/" }).next(), () => db.lock("k", 60),
    () => db.putJSON("k", undefined), () => db.putJSON("k", { n: NaN }), () => db.putJSON("k", new Map()),
  ];
  for (const empty of [undefined, null, ""]) {
    calls.push(
      ...["ifMatch", "ifAbsent", "idempotencyKey", "lease"].map(name => () => db.put("k", "v", { [name]: empty })),
      () => db.delete("k", { ifMatch: empty }), () => db.touch("k", 1, { ifMatch: empty }),
      () => db.batch([{ op: "delete", key: "k", ifMatch: empty }]), () => db.txn({ if: empty, then: [] }),
      () => db.txn({ if: [{ key: "k", version: empty }] }), () => db.txn({ if: [empty] }),
      () => db.deleteRange({ prefix: empty }), () => db.deleteRange({ start: "a", end: empty }),
      async () => new Client("a", { fence: empty }));
  }
  for (const call of calls) await assert.rejects(call, TypeError, `${call}`);
  assert.equal(requests.length, 0);
});

test("an abort ends a call, and leaves a write that was sent in doubt", async () => {
  const reason = new Error("enough");
  let controller = new AbortController();
  const { db, sent } = scripted([init => Promise.all([hang(init), controller.abort(reason)])]);
  await assert.rejects(db.put("k", "v", { signal: AbortSignal.abort(reason) }), reason);
  await assert.rejects(db.put("k", "v", { signal: controller.signal }), error => {
    assert.deepEqual([error.cause, [error.idempotencyKey]], [reason, sent("Idempotency-Key")]);
    return error instanceof OutcomeUnknown;
  });
  for (const read of [options => db.get("k", options), options => db.watch(options).next()]) {
    controller = new AbortController();
    await assert.rejects(read({ signal: controller.signal }), reason);
  }
});

test("calls leave no listener on their signal", async () => {
  const { db } = scripted([lose, refuse(503, "unavailable"), ok({ type: "mark", version: "1" })]), { signal } = new AbortController();
  await db.put("k", "v", { signal });
  for await (const result of db.watch({ signal })) if (result) break;
  assert.deepEqual(getEventListeners(signal, "abort"), []);
});

test("endpoints of different clusters fail until they agree", async () => {
  const { db, requests, clusters } = scripted([ok()], {}, { a: "c1", b: "c2" });
  await assert.rejects(db.put("k", "v"), { code: "wrong_cluster", outcome: "not-applied", message: /http:\/\/b is of c2/ });
  assert.equal(requests.length, 0);
  clusters.b = "c1";
  await sleep(1100);
  await db.put("k", "v");
  [clusters.a, clusters.b] = ["c3", undefined]; // b may still serve the first cluster
  await assert.rejects(db.get("k"), { code: "wrong_cluster" });
});

test("a rebuilt cluster is adopted, but gets no write that is in doubt", async () => {
  const { db, clusters, sent } = scripted([ok(), () => lose(clusters.a = "c2"), ok()]);
  await db.put("k", "v");
  await assert.rejects(db.put("k", "v"), OutcomeUnknown);
  await db.put("k", "v");
  assert.deepEqual(sent("Quorate-Expect-Cluster"), [null, "c1", "c2"]);
  clusters.a = "c1"; // a load balancer over two clusters
  await assert.rejects(db.put("k", "v"), { code: "wrong_cluster" });
});

test("a renewed token is used, but not for a write that is in doubt", async () => {
  let token = "t1";
  const renew = next => () => refuse(401, "unauthenticated", token = next);
  const { db, sent } = scripted([renew("t2"), ok(), lose, renew("t3"), renew("t3")], { token: () => token });
  await db.put("k", "v");
  await assert.rejects(db.put("k", "v"), OutcomeUnknown);
  await assert.rejects(db.put("k", "v"), Denied);
  assert.deepEqual(sent("Authorization").map(header => header.slice(7)), ["t1", "t2", "t2", "t2", "t3"]);
});

test("a watch keeps a copy right through broken streams, a new token, an outage and a new state", async () => {
  const [begin, state] = [{ type: "snapshot" }, { initial: true }], synced = version => ({ type: "synced", version });
  let outage = true;
  const { db, requests } = scripted([
    ok(begin, put("broken off", state)),
    ok(begin, put("a", state), put("b", state), synced("5"), put("half", { more: true })),
    ok(put("c", { version: "6" }), { type: "error", error: { code: "unauthenticated" } }),
    () => (outage ? lose() : ok(begin, put("b", state), put("d", state), synced("9"))),
  ], { timeout: 1000 });
  const seen = [];
  for await (const { changes, version, waiting } of db.watch({ initial: true })) {
    if (waiting) outage = false;
    else seen.push(changes.map(change => `${change.type} ${change.keyText}`).join());
    if (version === 9n) break;
  }
  assert.deepEqual(seen, ["put a,put b", "put c", "delete a,delete c,put b,put d"]);
  assert.deepEqual(requests.slice(0, 4).map(({ query, headers }) => [query.get("since"), headers.get("Quorate-Cluster")]),
    [[null, null], [null, null], ["5", "c1"], ["6", "c1"]]);
});

test("a watch without initial reports a gap", async () => {
  const { db } = scripted([ok({ type: "error", error: { code: "cursor_expired" } })]);
  await assert.rejects(db.watch({ since: 5n }).next(), { code: "cursor_expired" });
});

test("a lock is lost without renewals", async () => {
  const { db } = scripted([ok(), ok(), hang]);
  await assert.rejects(db.withLock("k", { ttl: 1500 }, lock => once(lock.signal, "abort")), FenceLost);
});

test("a lease is renewed through an outage, until the cluster refuses", async () => {
  let step = refuse(503, "unavailable");
  const { db } = scripted([ok({ id: "-9223372036854775807" }), () => step]), lease = await db.lease("app", 300);
  assert.equal(lease.id, -9223372036854775807n);
  await eventually(() => !lease.held);
  step = ok();
  await eventually(() => lease.held);
  step = refuse(404, "not_found");
  await eventually(() => lease.signal.aborted);
  assert.ok(lease.signal.reason instanceof NotFound);
});

test("an error repeats the request id", async () => {
  const problem = { code: "corrupt", detail: "damaged", retryable: false, request_id: "3f2a9c01d4e5b6a7" };
  const fetch = async () => new Response(JSON.stringify(problem), { status: 500 });
  await assert.rejects(new Client(["http://127.0.0.1:1"], { fetch }).get("k"),
    { requestId: problem.request_id, message: `corrupt: damaged [request ${problem.request_id}]` });
});

test("the token is dropped when its function returns none", async () => {
  for (const none of ["", null, undefined]) {
    let token = "t1";
    const { db, sent } = scripted([() => refuse(401, "unauthenticated", token = none)], { token: () => token });
    await assert.rejects(db.put("k", "v"), Denied);
    assert.deepEqual(sent("Authorization"), ["Bearer t1", null]);
  }
});

test("calls queue, and those that abort there take no turn with them", async () => {
  let running = 0, most = 0;
  const { db, requests } = scripted([async () => {
    most = Math.max(most, ++running);
    await sleep(1);
    running--;
    return ok();
  }]);
  const controllers = Array.from({ length: 600 }, () => new AbortController());
  const calls = controllers.map(({ signal }) => db.put("k", "v", { signal }));
  for (const controller of controllers.slice(200, 400)) controller.abort();
  await Promise.allSettled(calls);
  assert.deepEqual([most, requests.length], [128, 400]);
});

test("queued writes are not applied if the cluster is silent", async () => {
  const { db } = scripted([hang], { timeout: "300ms" });
  const outcomes = await Promise.all(Array.from({ length: 1000 }, () => db.put("k", "v").catch(error => error.outcome)));
  assert.equal(outcomes[999], "not-applied");
});

test("an aborted lock is released", async () => {
  const controller = new AbortController(), { db, sent } = scripted([() => lose(controller.abort()), ok()]);
  await assert.rejects(db.lock("k", { signal: controller.signal }), OutcomeUnknown);
  await eventually(() => sent("If-Match").includes('"7"'));
});

test("the addresses of a name take over when it fails", async ({ mock }) => {
  mock.method(dns, "lookup", async () => [{ address: "127.0.0.2" }, { address: "127.0.0.3" }]);
  const headers = { "Quorate-Version": "7", "Quorate-Cluster": "c1" };
  mock.method(globalThis, "fetch", async url => (url.startsWith("http://127.0.0.3:7/") ? new Response("", { headers }) : lose()));
  assert.equal(await new Client("db.test:7").put("k", "v"), 7n);
});

test("a number that looks like seconds gets one warning", async ({ mock }) => {
  const warn = mock.method(console, "warn", () => undefined), { db } = scripted([ok()]);
  for (const maxStaleness of ["60ms", 60e3, 60, 30]) await db.get("k", { maxStaleness });
  assert.deepEqual(warn.mock.calls.map(call => /60 milliseconds/.test(call.arguments[0])), [true]);
});
