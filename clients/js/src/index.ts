export { Client, Lock } from "./client.js";
export {
  ConditionFailed, Conflict, Denied, FenceLost, NotApplied, NotFound, OutcomeUnknown, QuorateError, Unavailable,
} from "./errors.js";
export type { Outcome } from "./errors.js";
export { Lease } from "./renewal.js";
export { Change, Item } from "./results.js";
export type { Changes, Keyspace, LeaseInfo, OpResult, Page, QueryResult, TxnResult } from "./results.js";
export * from "./options.js";
