// A recorded cluster that answers like Quorate's HTTP API. It stands in for
// fetch(), so that nothing else in the console knows the difference.
const MB = 1 << 20, T0 = Date.UTC(2026, 11, 17, 14, 2, 0);
export const chapters = [
  [0, 'Healthy'], [8.2, 'A machine stops'], [10.5, 'Others take over'], [20.6, 'Copies are made again'],
  [35, 'It comes back'], [47, 'The load evens out'], [55, 'A shard is cut in two'],
];
export const end = 62;

const NODES = ['node1', 'node2', 'node3', 'node4', 'node5'];
const SHARDS = [ // id, first key, MB, thousands of keys, reads, writes, machines (the first leads)
  [1, '', 61, 310, 84, 12, [1, 2, 3]], [2, 'cart/m', 64, 322, 91, 15, [2, 4, 5]],
  [3, 'order/2', 118, 402, 143, 58, [3, 1, 5]], [4, 'order/6', 97, 351, 120, 44, [4, 3, 2]],
  [5, 'product/', 43, 88, 410, 2, [5, 1, 4]], [6, 'session/', 22, 640, 372, 160, [1, 3, 5]],
  [7, 'user/', 249, 1204, 512, 71, [3, 2, 4]], [8, 'user/m', 121, 604, 208, 33, [2, 1, 4]],
];
// What happens: [second, kind, …].
const STORY = [
  [8, 'die', 3], [8.6, 'lead', 7, 4], [8.9, 'lead', 3, 5],
  [18.5, 'move', 7, 3, 1, 4.5], [18.5, 'move', 3, 3, 2, 3.5], [19, 'move', 1, 3, 5, 3],
  [22.4, 'move', 4, 3, 5, 3.4], [23.2, 'move', 6, 3, 4, 2.6],
  [34, 'back', 3], [36, 'move', 7, 1, 3, 5], [36, 'move', 3, 2, 3, 4], [40.2, 'move', 1, 5, 3, 3], [41.2, 'move', 6, 4, 3, 2.6],
  [46, 'lead', 7, 3], [46.4, 'lead', 3, 3], [54, 'split', 7, 9, 'user/f'],
];

const id = n => '00000000000000a' + n;
const iso = s => new Date(T0 + s * 1000).toISOString();

/** world gives the whole cluster as it is at second t. */
function world(t) {
  const nodes = NODES.map((name, i) => ({ n: i + 1, name, alive: true, seen: t, since: 0 }));
  const shards = SHARDS.map(([i, start, mb, keys, r, w, on]) => ({
    id: i, start, bytes: mb * MB, keys: keys * 1000, r, w, on: [...on], leader: on[0], term: 4 + i % 3, change: null }));
  const events = [[-3341, 'config-changed', 0, 0, 'the settings were changed'], [-912, 'shard-split', 0, 4, 'shard 3 gave the keys from "order/6" on to shard 4'],
    [-611, 'rebalance-started', 0, 0, ''], [-604, 'move-done', 5, 2, '']];
  const at = i => shards.find(s => s.id === i);
  for (const [s, kind, a, b, c, d] of STORY) {
    if (s > t) break;
    const sh = at(a), nd = nodes[a - 1];
    if (kind === 'die') {
      nd.alive = false; nd.seen = s; events.push([s + .3, 'node-dead', a, 0, `node node${a} does not report any more`]);
      for (const x of shards) if (x.leader === a) x.leader = 0;
    } else if (kind === 'back') {
      nd.alive = true; nd.seen = t; nd.since = s; events.push([s, 'node-back', a, 0, `node node${a} reports again`]);
    } else if (kind === 'lead') {
      sh.leader = b; sh.term++; events.push([s, 'leader-elected', b, a, `node node${b} leads shard ${a} in term ${sh.term}`]);
    } else if (kind === 'split') {
      const half = { ...sh, id: b, start: c, bytes: sh.bytes * .52, keys: sh.keys >> 1, r: sh.r * .55, w: sh.w * .45, on: [...sh.on], leader: 4, term: 1 };
      sh.bytes *= .48; sh.keys >>= 1; sh.r *= .45; sh.w *= .55;
      shards.splice(shards.indexOf(sh) + 1, 0, half);
      events.push([s, 'shard-split', 0, a, `shard ${a} gave the keys from "${c}" on to shard ${b}`]);
    } else if (kind === 'move') {
      const part = Math.min(1, (t - s) / d);
      events.push([s, 'move-started', c, a, '']);
      if (part < 1) sh.change = { kind: 'move', from: b, to: c, part };
      else { sh.on = sh.on.map(x => x === b ? c : x); events.push([s + d, 'move-done', c, a, '']); }
    }
  }
  events.sort((a, b) => a[0] - b[0]);
  return { nodes, shards, events: events.filter(e => e[0] <= t) };
}

const documents = {
  nodes: w => ({ nodes: w.nodes.map(n => {
    const held = w.shards.filter(s => s.on.includes(n.n)), bytes = held.reduce((a, s) => a + s.bytes, 0), led = w.shards.filter(s => s.leader === n.n);
    return { id: id(n.n), name: n.name, zone: 'a', http_address: `127.0.0.1:700${n.n}`, peer_address: `127.0.0.1:710${n.n}`, release: 'v0.9.0',
      alive: n.alive, last_seen: iso(n.seen), draining: false, meta_role: n.n < 4 ? 'voter' : '', replicas: held.length, leaders: led.length,
      disk_bytes: bytes * 1.2, disk_free: 8 * 1024 * MB - bytes * 1.2, bytes, state: 'active', level: 3,
      disk_size: 8 * 1024 * MB, live_bytes: bytes * .9, history_bytes: bytes * .1, log_bytes: bytes * .2, reclaimable_bytes: 0,
      reads_per_second: led.reduce((a, s) => a + s.r, 0), writes_per_second: led.reduce((a, s) => a + s.w, 0) };
  }) }),
  shards: w => ({ summary: { shards: w.shards.length }, shards: w.shards.map((s, i) => ({
    id: s.id, generation: 3, start: s.start || undefined, end: w.shards[i + 1]?.start, leader: s.leader ? id(s.leader) : undefined, term: s.term,
    bytes: Math.round(s.bytes), keys: s.keys, reads_per_second: s.r, writes_per_second: s.w,
    change: s.change ? { kind: 'move', from: id(s.change.from), to: id(s.change.to), detail: 'the new replica receives the shard', progress: s.change.part } : undefined,
    replicas: [...s.on.map(n => ({ node: id(n), incarnation: 1, voter: true, role: n === s.leader ? 'leader' : 'follower', applied_index: 91_204 + s.id })),
      ...(s.change ? [{ node: id(s.change.to), incarnation: 2, voter: false, role: 'learner', applied_index: Math.round(91_204 * s.change.part) }] : [])] })) }),
  problems: (w, t) => ({ problems: w.nodes.filter(n => !n.alive).map(n => {
    const gone = t - n.seen, left = Math.ceil(10 - gone);
    return { code: 'node-dead', severity: 'warning', node: id(n.n), since: iso(n.seen), summary: `node ${n.name} has not reported for ${Math.round(gone)}s`,
      help: left > 0 ? `start it again; in ${left}s its replicas are rebuilt on other nodes` : 'start it again; if it is lost for good, remove it',
      command: left > 0 ? undefined : `quorate nodes remove ${n.name}` };
  }) }),
  events: w => ({ events: w.events.map(([s, kind, n, shard, detail], i) => ({ seq: i + 1, time: iso(s), kind, node: n ? id(n) : undefined, shard: shard || undefined, detail })) }),
  cluster: () => ({ level: 3, last_backup: iso(-7320) }),
  version: () => ({ release: 'v0.9.0', go: 'go1.26.1', node: id(1) }),
  config: () => ({ revision: 7, replication_factor: 3, dead_grace: '10s', split_bytes: 256 * MB, auto_balance: true }),
};

// ---- keys ----
const people = { ada: 'Ada Moreau', ben: 'Ben Okafor', chloe: 'Chloe Lindqvist', dev: 'Dev Raman', eli: 'Eli Santos', fay: 'Fay Nakamura', gus: 'Gus Weber', ines: 'Inès Duarte', jon: 'Jon Hale', kim: 'Kim Soto', mia: 'Mia Brandt', noor: 'Noor Haddad', omar: 'Omar Diallo', pia: 'Pia Rossi' };
const store = new Map();
let version = BigInt(T0 - 5 * 86400e3) << 20n;
const put = (k, v, at) => { version = at ? BigInt(Math.round(T0 + at * 1000)) << 20n : version + 1048576n * BigInt(7e6 + k.length * 310077); store.set(k, { v, version: String(version) }); return String(version); };
Object.entries(people).forEach(([k, name], i) => put('user/' + k, JSON.stringify({ name, plan: i % 3 ? 'free' : 'team', seats: 1 + i % 4 }, null, 2)));
for (let i = 0; i < 9; i++) put(`order/${21 + i * 8}`, JSON.stringify({ user: Object.keys(people)[i], total: 1900 + i * 731, state: i % 4 ? 'paid' : 'open' }, null, 2));
['apron', 'kettle', 'lamp', 'stool'].forEach((p, i) => put('product/' + p, JSON.stringify({ price: 2400 + i * 900, stock: 12 + i * 7 }, null, 2)));
['ada', 'mia'].forEach(p => put('cart/' + p, '["kettle","lamp"]'));
put('greeting', 'hello'); put('visits', '48213'); put('session/9f2c', 'ada'); put('session/c410', 'mia');

const answer = (status, body, headers = {}) => new Response(status === 204 || status === 304 ? null : typeof body === 'string' ? body : JSON.stringify(body), { status, headers });

/** recording gives a fetch() whose cluster is at the second that clock tells. */
export function recording(clock) {
  return async function (url, options = {}) {
    const u = new URL(url, 'http://x'), t = clock(), w = world(t), method = options.method || 'GET';
    const name = u.pathname.split('/')[2];
    const date = { Date: new Date(T0 + t * 1000).toUTCString(), 'Quorate-Recorded-Now': String(T0 + t * 1000) };
    if (u.pathname === '/metrics') return answer(200, [['0.001', .3], ['0.0025', .8], ['0.005', .97], ['0.01', 1], ['+Inf', 1]]
      .map(([le, share]) => `quorate_operation_seconds_bucket{op="get",le="${le}"} ${Math.round(share * t * 500)}\n`).join(''), date);
    if (name !== 'kv') return answer(200, documents[name](w, t), date);
    const key = decodeURIComponent(u.pathname.slice(7));
    if (!key && u.pathname.length <= 7) {
      const prefix = u.searchParams.get('prefix') || '', d = u.searchParams.get('delimiter'), folders = new Set(), items = [];
      for (const k of [...store.keys()].sort()) if (k.startsWith(prefix)) {
        const cut = d ? k.indexOf(d, prefix.length) : -1;
        cut >= 0 ? folders.add(k.slice(0, cut + 1)) : items.push({ key: k, version: store.get(k).version });
      }
      return answer(200, { items, common_prefixes: [...folders] }, date);
    }
    const shard = [...w.shards].reverse().find(s => s.start <= key), old = store.get(key);
    const by = { ...date, 'Quorate-Shard': String(shard.id), 'Quorate-Served-By': id(shard.leader || shard.on[1]), 'Content-Type': 'text/plain' };
    if (method === 'GET') return old ? answer(200, old.v, { ...by, ETag: `"${old.version}"` }) : answer(404, { code: 'not_found', title: 'Not Found', detail: 'no such key', shard: shard.id }, by);
    const want = new Headers(options.headers).get('If-Match');
    if (want && want !== `"${old?.version}"`) return answer(412, { code: 'condition_failed', title: 'Precondition Failed', outcome: 'not-applied', version: old?.version }, by);
    if (method === 'DELETE') { store.delete(key); return answer(204, '', by); }
    return answer(old ? 204 : 201, '', { ...by, ETag: `"${put(key, options.body, t)}"` });
  };
}

/** beat gives what the pulse measured in the recording: milliseconds of tick i (four a second). */
export function beat(i) {
  const noise = s => { const x = Math.sin(i * 12.9898 + s) * 43758.5453; return x - Math.floor(x); };
  const t = i / 4, w = 2.1 + noise(1) * 1.8 + (noise(3) > .96 ? 9 : 0), r = .7 + noise(2) * .9;
  if (t === 8.25) return [612, 610]; // the shard that this tick asked had lost its leader
  if (t === 8.5) return [388, 7];
  return [w, r];
}
