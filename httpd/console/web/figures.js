// The figures of a healthy cluster: load, latency, disks, releases and the last backup. All functions are pure.
import { bytes, count, rate, span } from './words.js';

const sum = (nodes, field) => nodes.reduce((total, n) => total + (n[field] || 0), 0);

/** duration writes seconds with a useful number of digits. */
export function duration(seconds) {
  const ms = seconds * 1000;
  if (ms >= 1000) return `${seconds.toFixed(1)} s`;
  return `${ms < 10 ? Math.max(0.1, ms).toFixed(1) : Math.round(ms)} ms`;
}

// Scans and range deletes are left out: their time depends on their size, and this page sends scans itself.
const BUCKET = /^quorate_operation_seconds_bucket\{op="(?!scan"|delete-range")[^"]*",le="([^"]+)"\} (\S+)$/gm;

/** histogram reads the time of operations from a node's metrics: a map from upper bound to cumulative count. */
export function histogram(metrics) {
  const buckets = new Map();
  for (const [, le, n] of metrics.matchAll(BUCKET)) {
    const bound = le === '+Inf' ? Infinity : Number(le);
    buckets.set(bound, (buckets.get(bound) || 0) + Number(n));
  }
  return buckets;
}

/** quantiles returns the median and the 99th percentile between two histograms, or null if there was no request. */
export function quantiles(before, after) {
  const bounds = [...after.keys()].sort((a, b) => a - b);
  const counts = bounds.map(bound => after.get(bound) - (before.get(bound) || 0));
  if (!(counts.at(-1) > 0) || counts.some(n => n < 0)) return null; // fewer than before: the node was restarted
  const at = q => { // interpolates within the bucket, as Prometheus does
    const rank = q * counts.at(-1), i = counts.findIndex(n => n >= rank);
    const low = bounds[i - 1] || 0, below = counts[i - 1] || 0;
    return bounds[i] === Infinity ? low : low + (bounds[i] - low) * (rank - below) / (counts[i] - below);
  };
  return { p50: at(0.5), p99: at(0.99) };
}

function load(alive) {
  return { name: 'Per second', value: `${rate(sum(alive, 'reads_per_second'))} reads`, note: `${rate(sum(alive, 'writes_per_second'))} writes` };
}

/** latency has undefined for times that are not measured yet, and null if there was no request. */
function latency(times, node) {
  const name = node ? `Latency at ${node}` : 'Latency';
  if (!times) return { name, value: '–', note: times === null ? 'no recent requests' : 'not measured yet' };
  return { name, value: `${duration(times.p50)} median`, note: `99% within ${duration(times.p99)}` };
}

function disk(alive) {
  const name = 'Free disk', full = alive.find(n => n.disk_full);
  const least = full || alive.filter(n => n.disk_free > 0).sort((a, b) => a.disk_free - b.disk_free)[0];
  if (!least) return { name, value: '–', note: 'not reported' };
  const where = full ? `${full.name} is full` : `${alive.length > 1 ? 'least, ' : ''}on ${least.name}`;
  const waiting = least.reclaimable_bytes >= 1 << 20 ? `; ${bytes(least.reclaimable_bytes)} to be freed` : '';
  return { name, value: bytes(least.disk_free), note: where + waiting, trouble: Boolean(full) };
}

function release(nodes, cluster) {
  const releases = [...new Set(nodes.map(n => n.release).filter(Boolean))];
  const upgraded = nodes.filter(n => n.level > cluster.level).length;
  let note = cluster.level ? `level ${cluster.level}` : '';
  if (upgraded === nodes.length && upgraded) note += '; upgrade not finalized';
  else if (upgraded) note += `; ${upgraded} of ${nodes.length} upgraded`;
  return { name: 'Release', value: releases.length > 1 ? count(releases.length, 'release') : releases[0] || '–', note };
}

function backup(cluster, problems, now) {
  const name = 'Last backup', trouble = problems.some(p => p.code === 'backup-old');
  if (!cluster.last_backup) return { name, value: 'none', note: trouble ? 'overdue' : '', trouble };
  const note = trouble ? 'overdue' : `${cluster.last_backup.slice(0, 16).replace('T', ' ')} UTC`;
  return { name, value: `${span(now - Date.parse(cluster.last_backup))} ago`, note, trouble };
}

/** overview returns the figures of the whole cluster, each with a name, a value and a note. */
export function overview({ nodes, cluster, problems, version }, times, now) {
  const alive = nodes.filter(n => n.alive);
  return [load(alive), latency(times, nodes.find(n => n.id === version.node)?.name), disk(alive), release(nodes, cluster), backup(cluster, problems, now)];
}

export const COLUMNS = ['Machine', 'Release', 'Reads/s', 'Writes/s', 'Live data', 'History', 'Logs', 'To be freed', 'Free disk'];

/** machine returns the figures of one node, in the order of COLUMNS. Older releases report no disk_size, and no parts of it. */
export function machine(n) {
  const known = (reported, text) => n.alive && reported ? text : '–';
  const parts = [n.live_bytes, n.history_bytes, n.log_bytes, n.reclaimable_bytes].map(size => known(n.disk_size, bytes(size || 0)));
  const free = bytes(n.disk_free) + (n.disk_size ? ` of ${bytes(n.disk_size)}` : '');
  return [n.name, n.release || '–', known(true, rate(n.reads_per_second)), known(true, rate(n.writes_per_second)), ...parts, known(n.disk_free || n.disk_size, free)];
}
