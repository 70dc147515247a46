// A program that the compiler must accept, with the types of the installed package. It is not run.
import { Client, NotApplied, Op, OutcomeUnknown } from "quorate";

const db = new Client("127.0.0.1:7001", { timeout: "5s" });
const ops: Op[] = [{ op: "add", key: "n", delta: 1n }];
try {
  const version: bigint = await db.withLock("lock", {}, lock => lock.put("k", "v", { ttl: "1h" }));
  await db.transact(async get => ((await get("k"))?.version === version ? ops : undefined));
  // @ts-expect-error a version is not a number
  await db.put("k", "v", { ifMatch: 5 });
  // @ts-expect-error a value is not a number
  await db.put("k", 5);
  // @ts-expect-error a put needs a value
  await db.batch([{ op: "put", key: "k" }]);
} catch (error) {
  if (error instanceof NotApplied) console.log(error.outcome === "not-applied");
  if (error instanceof OutcomeUnknown) await db.put("k", "v", { idempotencyKey: error.idempotencyKey ?? "new" });
}
