// What the console says of zones and rules. TestWords runs this file beside a copy of the console.
import assert from 'node:assert';
import { describe } from './zones.js';

const cluster = { rules: [], config: { replication_factor: 3 }, version: { node: '1' } };
assert.deepStrictEqual(describe({ ...cluster, nodes: [{ id: '1', name: 'a', zone: '' }] }), []);

const nodes = [
  { id: '1', name: 'a', zone: 'eu' },
  { id: '2', name: 'b', zone: 'us', round_trip_ms: 100.4 },
  { id: '3', name: 'c', zone: 'us', round_trip_ms: 130 },
];
const rules = [
  { name: 'eu', prefix: 'eu/', leader_zones: ['eu'] },
  { name: 'us', prefix_b64: 'dXMv', zones: ['us'], copies: 1 },
];
assert.deepStrictEqual(describe({ ...cluster, nodes, rules }), [
  ['eu', 'a'],
  ['us', 'b, c; 100 ms from a and back'],
  ['Rule eu', 'keys under eu/ have 3 copies, led from eu'],
  ['Rule us', 'keys under us/ have 1 copy in us'],
]);
