// What the console says, case by case. TestWords runs this file beside a copy of words.js.
import assert from 'node:assert';
import { digest, headline, advice, until, fold, dump } from './words.js';

const now = Date.parse('2026-12-17T14:00:10Z'), seen = '2026-12-17T14:00:06Z';
function say(nodeCount, dead, rf, shards, lastSeen = seen) {
  const nodes = Array.from({ length: nodeCount }, (_, i) => ({ id: 'n' + (i + 1), name: 'node' + (i + 1), alive: !dead.includes(i + 1), last_seen: lastSeen }));
  const h = headline(digest({ nodes, config: { replication_factor: rf, dead_grace: '5m' }, shards: shards.map(([on, leader, change], i) => ({
    id: i + 2, leader: leader && 'n' + leader, change, keys: 9, replicas: on.map(n => ({ node: 'n' + n, voter: true })) })) }, now));
  return [h.alarm, h.title, h.sub].filter(Boolean).join(' | ');
}
for (const [want, ...args] of [
  ['All data is served, and every copy is in place. | Your keys are split into 2 shards. Each shard is kept on 3 of 5 machines, so any machine can fail.', 5, [], 3, [[[1, 2, 3], 1], [[3, 4, 5], 4]]],
  ['All data is served, and every copy is in place. | Your keys are split into 1 shard. Each shard is kept on 5 of 7 machines, so any two machines can fail.', 7, [], 5, [[[1, 2, 3, 4, 5], 1]]],
  ['All data is served, and every copy is in place. | Your keys are split into 1 shard. Each shard is kept on 1 of 1 machine. If one fails, its keys wait until it is back.', 1, [], 1, [[[1], 1]]],
  ['All data is served, with fewer copies than wanted. | Every shard lacks copies, because the cluster has only 1 machine. It still has 1 of 3, enough to read and write.', 1, [], 3, [[[1], 1]]],
  ['node3 stopped answering. | 1 shard chooses a new leader. | This takes about a second. Requests wait for it meanwhile.', 5, [3], 3, [[[1, 2, 3], 3]]],
  ['node3 stopped answering. | Everything is still served. | 1 of 2 shards lacks a copy without node3. It still has 2 of 3, enough to read and write. New ones are made in 5 min, unless node3 returns.', 5, [3], 3, [[[1, 2, 3], 1], [[1, 4, 5], 4]]],
  ['node3 stopped answering. | Everything is still served. | Every shard lacks a copy without node3. It still has 2 of 3, enough to read and write. New ones are made in 5 min, unless node3 returns.', 5, [3], 3, [[[1, 2, 3], 1]], ''],
  ['Every copy is in place again, without node3. | Each shard has 3 copies, so another machine can fail.', 5, [3], 3, [[[1, 2, 4], 1]]],
  ['1 of 2 shards cannot be served. | Too many of their copies are on machines that do not answer: node2 and node3. They are served again when enough of these are back.', 5, [2, 3], 3, [[[1, 2, 3], 1], [[1, 4, 5], 4]]],
  ['node2 and node3 stopped answering. | Everything is still served. | Every shard lacks copies without node2 and node3. Each still has at least 3 of 5, enough to read and write. New ones are made in 5 min, unless node2 and node3 return.', 6, [2, 3], 5, [[[1, 2, 3, 4, 5], 1], [[1, 2, 4, 5, 6], 1]]],
]) assert.equal(say(...args), want);

const many = { shards: 10_000, keys: 1, without_quorum: 0, without_leader: 0, under_replicated: 1000, fewest_replicas: 2, changing: 8 };
assert.deepEqual(headline(digest({ nodes: [{ id: 'n1', name: 'node1', alive: true }, { id: 'n2', name: 'node2', alive: false }], shards: [], summary: many, config: { replication_factor: 3, dead_grace: '5m' } }, now)),
  { level: 'warn', alarm: 'node2 stopped answering.', title: 'Everything is still served.', sub: '1,000 of 10,000 shards lack a copy without node2. Each still has 2 of 3, enough to read and write. New ones are being made now.' });

const node = (i, dead, start_command) => ({ id: 'n' + i, name: 'node' + i, alive: !dead, start_command }), gone = (node, command) => ({ code: 'node-dead', node, command, help: 'start it again', summary: '' });
const short = { code: 'shard-under-replicated', help: 'start these nodes again: node3', summary: '' };
assert.deepEqual(advice([], [node(1), node(3, true)]), [{ say: 'Start node3 again.' }]); // the page knows it before the cluster does
assert.deepEqual(advice([gone('n3'), short], [node(1), node(3, true)]), [{ say: 'Start node3 again.' }]);
assert.deepEqual(advice([gone('n3', 'quorate nodes remove node3')], [node(1), node(3, true, 'start 3')]),
  [{ say: 'Start node3 again', command: 'start 3' }, { say: 'If it is lost for good', command: 'quorate nodes remove node3' }]);
assert.deepEqual(advice([gone('n1'), gone('n3')], [node(1, true), node(3, true)]), [{ say: 'Start node1 and node3 again.' }]);
assert.deepEqual(advice([{ code: 'x', summary: 'a b', help: 'run this', command: 'quorate c' }], []), [{ say: 'A b. Run this:', command: 'quorate c' }]);
assert.deepEqual(advice([{ code: 'x', help: 'nothing: it repairs itself' }], []), [{ say: 'Nothing needs you.' }]);
assert.deepEqual(advice([{ code: 'hot-key', summary: 'one key', key: 'a/b', help: 'spread' }], []), [{ say: 'One key; the key is a/b. Spread.', command: undefined }]);
assert.equal(until({ start: 'user/001000', end: 'user/002000' }), '002000');
assert.equal(fold([1, 2, 3].map(i => ({ kind: 'leader-elected', node: 'n1', shard: i, time: seen }))).length, 1);
assert.equal(dump(new Uint8Array([255, 0, 80, 78, 71])), 'ff 00 50 4e 47           ··PNG');
