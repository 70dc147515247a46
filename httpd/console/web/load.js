// Which shards stand out, and which match a search. All functions are pure.

/**
 * @typedef {object} Shard
 * @property {number} id
 * @property {string} start
 * @property {string} [end] absent for the last shard
 * @property {string} [leader]
 * @property {number} bytes
 * @property {number} reads_per_second
 * @property {number} writes_per_second
 * @property {object} [change]
 * @property {{node: string, voter: boolean, failure?: string}[]} replicas
 */

/** @type {(of: {reads_per_second?: number, writes_per_second?: number}) => number} */
export const loadOf = of => (of.reads_per_second || 0) + (of.writes_per_second || 0);

/**
 * busyShards returns the ids of the shards that serve several times as much as the others do on average.
 * A shard that was busy needs less to stay so, or its row would come and go.
 * @param {Shard[]} shards the busiest, at least
 * @param {number} total the number of all shards
 * @param {number} load of all shards
 * @param {Set<number>} before
 * @returns {Set<number>}
 */
export function busyShards(shards, total, load, before) {
  const all = Math.max(load, shards.reduce((sum, s) => sum + loadOf(s), 0));
  const busy = shards.filter(s => {
    const others = (all - loadOf(s)) / (total - 1);
    return total > 1 && loadOf(s) >= (before.has(s.id) ? Math.max(0.5, 2 * others) : Math.max(1, 3 * others));
  });
  return new Set(busy.map(s => s.id));
}

/**
 * needsAttention reports whether a shard lacks a leader or a copy, or is being changed.
 * @param {Shard} shard
 * @param {Set<string | undefined>} alive the ids of nodes
 * @param {number} copies that it should have
 * @returns {boolean}
 */
export function needsAttention(shard, alive, copies) {
  const living = shard.replicas.filter(r => r.voter && alive.has(r.node) && !r.failure && !r.lagging).length;
  return Boolean(shard.change) || !alive.has(shard.leader) || living < copies;
}

const encoder = new TextEncoder();

/**
 * compareKeys orders keys by their bytes, as the cluster does.
 * @param {string} a
 * @param {string} b
 * @returns {number}
 */
function compareKeys(a, b) {
  const x = encoder.encode(a), y = encoder.encode(b), i = x.findIndex((byte, at) => byte !== y[at]);
  return i < 0 || i >= y.length ? x.length - y.length : x[i] - y[i];
}

/**
 * search returns the shards that a text names: by their number, by the name of their leader, or else
 * as those that hold the keys which begin with it.
 * @param {Shard[]} shards in the order of their keys
 * @param {string} text
 * @param {(id?: string) => string | undefined} nodeName
 * @returns {Shard[]}
 */
export function search(shards, text, nodeName) {
  const id = Number(/^(?:shard )?(\d+)$/i.exec(text)?.[1]);
  const named = shards.filter(s => s.id === id || nodeName(s.leader) === text);
  if (named.length) return named;
  return shards.filter(s => s.start.startsWith(text) || compareKeys(s.start, text) <= 0 && (!s.end || compareKeys(text, s.end) < 0));
}
