// The console's figures, case by case. TestWords runs this file beside a copy of the console.
import assert from 'node:assert';
import { histogram, machine, overview, quantiles } from './figures.js';
import { addressed, formerNames, visible } from './words.js';

const metrics = (op, ...counts) => ['0.001', '0.01', '+Inf'].map((le, i) => `quorate_operation_seconds_bucket{op="${op}",le="${le}"} ${counts[i]}\n`).join('');
const before = histogram(metrics('get', 1e6, 1e6, 1e6));
const after = histogram(metrics('get', '1.00005e+06', 1000050, 1000050) + metrics('put', 0, 49, 50) + metrics('scan', 0, 0, 900));
const times = quantiles(before, after);
assert.deepEqual([times.p50, times.p99].map(s => s.toFixed(6)), ['0.001000', '0.010000']);
assert.equal(quantiles(after, after), null);
assert.equal(quantiles(after, before), null);

const now = Date.parse('2026-12-17T14:00:00Z'), GB = 1 << 30;
const node = (i, more) => ({ id: 'n' + i, name: 'node' + i, alive: true, release: 'v2', level: 3, reads_per_second: 600, writes_per_second: 1.2, disk_free: i * 20 * GB, ...more });
const say = (nodes, cluster, problems = []) => overview({ nodes, cluster, problems, version: { node: 'n1' } }, times, now)
  .map(f => `${f.name}: ${f.value}, ${f.note}${f.trouble ? '!' : ''}`);

assert.deepEqual(say([node(1), node(2), node(3, { alive: false, disk_free: 1 })], { level: 3, last_backup: '2026-12-17T11:00:00.000Z' }), [
  'Per second: 1,200 reads, 2.4 writes', 'Latency at node1: 1.0 ms median, 99% within 10 ms', 'Free disk: 20 GiB, least, on node1',
  'Release: v2, level 3', 'Last backup: 3 h ago, 2026-12-17 11:00 UTC']);
assert.deepEqual(say([node(1, { release: 'v1', level: 2 }), node(2, { disk_full: true, disk_free: 0, reclaimable_bytes: 2 * GB })], { level: 2 }, [{ code: 'backup-old' }]).slice(2), [
  'Free disk: 0 B, node2 is full; 2.0 GiB to be freed!', 'Release: 2 releases, level 2; 1 of 2 upgraded', 'Last backup: none, overdue!']);
assert.equal(say([node(1), node(2)], { level: 2 })[3], 'Release: v2, level 2; upgrade not finalized');
assert.equal(say([node(1)], {})[3], 'Release: v2, ');

assert.deepEqual(machine(node(1)), ['node1', 'v2', '600', '1.2', '–', '–', '–', '–', '20 GiB']);
assert.deepEqual(machine(node(1, { live_bytes: 1, history_bytes: 2, log_bytes: 3, reclaimable_bytes: 4, disk_size: 50 * GB })).slice(4), ['1 B', '2 B', '3 B', '4 B', '20 GiB of 50 GiB']);

assert.equal(visible('a\u202Eb\u2066\x1b\nü'), 'a⟨U+202E⟩b⟨U+2066⟩⟨U+001B⟩\nü');
assert.equal(addressed('quorate shards split 2', 'https://db:7001'), 'quorate shards split 2 --endpoint https://db:7001');
assert.equal(addressed('quorate nodes', 'http://[::1]:7001'), "quorate nodes --endpoint 'http://[::1]:7001'");
for (const local of ['quorate dev kill-node node1', 'quorate serve --join a:7101', 'systemctl stop quorate', 'quorate drain a && halt', 'quorate nodes --endpoint a']) {
  assert.equal(addressed(local, 'http://db'), local);
}
assert.deepEqual([...formerNames([{ kind: 'node-dead', node: 'n1', detail: '' }, { kind: 'node-removed', node: 'n3', detail: 'node db 3 was removed' }])], [['n3', 'db 3']]);
