// Busy shards, the search for shards, and the graphs. TestWords runs this file beside a copy of the console.
import assert from 'node:assert';
import { busyShards, search } from './load.js';
import { STEP, ceiling, line, merge, period, settled } from './series.js';

const busy = (loads, ...before) => [...busyShards(loads.map((n, id) => ({ id, reads_per_second: n })), loads.length, loads.reduce((a, b) => a + b), new Set(before))];
assert.deepEqual(busy([100, 130, 80]), []);
assert.deepEqual(busy([100, 310, 100]), [1]);
assert.deepEqual(busy([100, 250, 100]), []);
assert.deepEqual(busy([100, 250, 100], 1), [1]);
assert.deepEqual([busy([0, 0.3, 0]), busy([900])], [[], []]);

const shards = ['', 'b/1', 'b/5', '\uff5e', '😀'].map((start, i, all) => ({ id: i + 2, start, end: all[i + 1], leader: i % 2 ? 'n1' : 'n2' }));
const found = text => search(shards, text, id => 'node' + id[1]).map(s => s.id);
assert.deepEqual(['b/', 'b/5', 'b/3', 'Shard 4', '4', '99', 'node1', '\uff5f', '😁'].map(found), [[2, 3, 4], [4], [3], [4], [4], [2], [3, 5], [5], [6]]);

const point = (step, nodes, n) => ({ time: step * STEP, nodes, n });
assert.deepEqual(merge([point(1, 3, 9), point(2, 2, 6)], [point(1, 2, 6), point(2, 3, 9)]), [point(1, 3, 9), point(2, 3, 9)]);
assert.deepEqual(merge([point(1, 1), point(2, 1)], [point(361, 1)]).map(p => p.time / STEP), [2, 361]);
assert.deepEqual([settled([point(1, 3), point(2, 1)]).length, settled([point(1, 3), point(2, 2)], 1).length, settled([])], [1, 2, []]);
assert.deepEqual([[], [point(0), point(31)], [point(0), point(91)]].map(points => period(points) / 60_000), [5, 15, 60]);
assert.deepEqual([ceiling(0, 1000), ceiling(21, 1000), ceiling(501, 1000), ceiling(3 << 20, 1024)], [1, 50, 1000, 5 << 20]);
assert.equal(line([point(0, 1, 0), point(1, 1, 5), point(2, 1), point(3, 1, 10)], 'n', 10), 'M270.0 60.0h0L280.0 30.0M300.0 0.0h0');
