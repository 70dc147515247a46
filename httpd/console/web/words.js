// Everything the page says, in one place. All functions are pure.
const nf = new Intl.NumberFormat('en');
export const number = n => nf.format(Math.round(n));
export const rate = n => n > 0 && n < 9.95 ? Math.max(0.1, n).toFixed(1) : number(n);
export const count = (n, one, many = one + 's') => `${number(n)} ${n === 1 ? one : many}`;
export const bytes = n => { const u = ['B', 'KiB', 'MiB', 'GiB', 'TiB']; let i = 0; while (n >= 1000 && i < 4) { n /= 1024; i++; } return `${n < 10 && i > 1 ? n.toFixed(1) : Math.round(n)} ${u[i]}`; };
export const span = ms => { const s = Math.max(1, Math.round(ms / 1000)); return s < 90 ? `${s} s` : s < 5400 ? `${Math.round(s / 60)} min` : s < 129600 ? `${Math.round(s / 3600)} h` : `${Math.round(s / 86400)} days`; };
export const clock = ms => new Date(ms).toISOString().slice(11, 19);
/** until gives where a shard ends. A folder that it shares with the beginning is left out where room is short. */
export const until = s => {
  if (s.end == null) return 'last key';
  const folder = (s.start || '').replace(/[^/]*$/, '');
  return (s.start || 'first key').length + s.end.length > 18 && folder && s.end.startsWith(folder) ? s.end.slice(folder.length) : s.end;
};
export const range = s => `${s.start || 'first key'} … ${until(s)}`;
/** readable gives a shard whose borders are not UTF-8 some readable ones. */
export const readable = s => ({ ...s, binary: s.start == null, start: s.start ?? atob(s.start_b64 || ''), end: s.end ?? (s.end_b64 && atob(s.end_b64)) });
const seconds = text => { const m = /^(?:(\d+)h)?(?:(\d+)m)?(?:([\d.]+)s)?$/.exec(text || ''); return m ? (m[1] | 0) * 3600 + (m[2] | 0) * 60 + Number(m[3] || 0) : 0; };
const list = names => names.length < 2 ? names.join('') : names.length > 3 ? `${names.length} machines` : names.slice(0, -1).join(', ') + ' and ' + names.at(-1);

/** digest gathers the facts that all sentences are made of. With very many shards only some are listed, and the summary counts them all. */
export function digest({ nodes, shards, summary, config }, now) {
  const alive = new Set(nodes.filter(n => n.alive).map(n => n.id)), rf = config.replication_factor, dead = nodes.filter(n => !n.alive);
  const living = s => s.replicas.filter(r => r.voter && alive.has(r.node) && !r.failure).length;
  const quorum = s => living(s) * 2 > s.replicas.filter(r => r.voter).length, count = is => shards.filter(is).length;
  const worst = Math.min(rf, ...shards.map(living)), short = s => living(s) < rf;
  const counts = summary?.shards > shards.length ? {
    total: summary.shards, lost: summary.without_quorum, unled: summary.without_leader, short: summary.under_replicated, moving: summary.changing,
    worst: summary.fewest_replicas, mixed: summary.under_replicated > 1 && summary.fewest_replicas < rf - 1, empty: !summary.keys,
  } : {
    total: shards.length, lost: count(s => !quorum(s)), unled: count(s => quorum(s) && !alive.has(s.leader)), short: count(short), moving: count(s => s.change),
    worst, mixed: shards.some(s => short(s) && living(s) > worst), empty: !shards.some(s => s.keys),
  };
  return {
    nodes, shards, rf, alive, dead, now, ...counts,
    grace: Math.max(0, seconds(config.dead_grace) * 1000 - (now - Math.min(now, ...dead.filter(n => n.last_seen).map(n => Date.parse(n.last_seen))))),
  };
}

/** spare says how many machines may fail when every shard has so many copies. */
const spare = (copies, more = '') => {
  const n = Math.floor((copies - 1) / 2);
  return n === 0 ? `. If one ${more ? 'more ' : ''}fails, its keys wait until it is back.` : `, so ${n > 1 ? `any ${['', '', 'two', 'three'][n]} ${more}machines` : more ? 'another machine' : 'any machine'} can fail.`;
};

/** headline gives the one sentence that is always true, and what it means. What is wrong comes first, in
 * alarm; what still holds comes after it. */
export function headline(d) {
  const gone = list(d.dead.map(n => n.name)), what = count(d.total, 'shard'), silent = gone && `${gone} stopped answering.`;
  if (d.lost) return { level: 'bad', alarm: d.lost < d.total ? `${number(d.lost)} of ${what} cannot be served.` : 'No shard can be served.', title: '',
    sub: d.dead.length && d.dead.every(n => !n.last_seen) ? 'Too few machines answer each other, and it is not known which do. The shards are served again when enough are back.'
      : `Too many of their copies are on machines that do not answer${gone && ': ' + gone}. They are served again when enough of these are back.` };
  if (d.unled) return { level: 'warn', alarm: silent, title: `${count(d.unled, 'shard')} ${d.unled > 1 ? 'choose' : 'chooses'} a new leader.`,
    sub: 'This takes about a second. Requests wait for it meanwhile.' };
  if (d.short) {
    const why = gone ? ` without ${gone}` : d.nodes.length < d.rf ? `, because the cluster has only ${count(d.nodes.length, 'machine')}` : '';
    const which = d.short < d.total ? `${number(d.short)} of ${what} ${d.short > 1 ? 'lack' : 'lacks'}` : 'Every shard lacks';
    const left = `${which} ${d.worst < d.rf - 1 ? 'copies' : 'a copy'}${why}. ${d.short > 1 ? 'Each' : 'It'} still has ${d.mixed ? 'at least ' : ''}${d.worst} of ${d.rf}, enough to read and write.`;
    const next = d.moving ? ' New ones are being made now.' : !gone ? '' : d.grace > 500 ? ` New ones are made in ${span(d.grace)}, unless ${gone} ${d.dead.length > 1 ? 'return' : 'returns'}.` : ' New ones are made where there is room.';
    return { level: gone ? 'warn' : 'ok', alarm: silent, title: gone ? 'Everything is still served.' : 'All data is served, with fewer copies than wanted.', sub: left + next };
  }
  if (gone) return { level: 'ok', title: `Every copy is in place again, without ${gone}.`, sub: `Each shard has ${count(d.rf, 'copy', 'copies')}${spare(d.rf, 'more ')}` };
  const where = `on ${d.rf} of ${count(d.nodes.length, 'machine')}${spare(d.rf)}`;
  if (d.empty) return { level: 'ok', title: 'Ready for your first key.', sub: `Keys will be spread over ${what}, each kept ${where}` };
  return { level: 'ok', title: d.moving ? 'All data is served. Some of it moves to even out the load.' : 'All data is served, and every copy is in place.',
    sub: `Your keys are split into ${what}. Each shard is kept ${where}` };
}

/** limited is the headline for a token that may not see the cluster, given the prefixes that it allows. */
export const limited = roots => ({ level: 'limited',
  title: !roots.length ? 'This token allows no keys that the page can show.' : roots[0] === '' ? 'This token does not allow all keys.'
    : `This token allows the keys under ${roots.length > 3 ? `${roots.length} prefixes` : list(roots)}`,
  sub: 'To see machines and shards as well, use a token that may read all keys.' });

/** advice is the line under the sentence: what a person can do, each with the command that does it. */
export function advice(problems, nodes) {
  const kinds = new Map(), out = [], dead = nodes.filter(n => !n.alive), cap = s => s.replace(/^./, c => c.toUpperCase());
  const follows = /^(node-dead|shard-under-replicated|shard-leaderless|meta-under-replicated)$/; // from a dead node: one cause, one line
  const manual = dead.filter(n => !n.start_command);
  for (const n of dead) if (n.start_command) out.push({ say: `Start ${n.name} again`, command: n.start_command });
  if (manual.length) out.push({ say: `Start ${list(manual.map(n => n.name))} again.` });
  for (const n of dead) {
    const command = problems.find(p => p.code === 'node-dead' && p.node === n.id)?.command;
    if (command) out.push({ say: command.startsWith('quorate nodes remove') ? `If ${dead.length > 1 ? n.name : 'it'} is lost for good` : 'Or add another machine in its place', command });
  }
  for (const p of problems) if (!/^nothing\b/.test(p.help) && !(dead.length && follows.test(p.code))) kinds.set(p.code, [...(kinds.get(p.code) || []), p]);
  for (const [p, ...more] of kinds.values())
    out.push({ say: `${cap(p.summary)}${p.key ? `; the key is ${p.key}` : ''}${more.length ? `, and ${more.length} more like it` : ''}. ${cap(p.help)}${p.command ? ':' : '.'}`, command: p.command });
  return out.length ? out.slice(0, 4) : [{ say: 'Nothing needs you.' }];
}

/** visible names the characters that reorder or hide the text around them: controls and direction marks. */
export const visible = text => text.replace(/(?![\n\t])[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu,
  c => `⟨U+${c.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}⟩`);

/** addressed adds the endpoint to a command that talks to a cluster, so that it does not go to the default one. */
export function addressed(command, endpoint) {
  const local = !/^quorate (?!(dev|serve|recover|secret|cert)\b)/.test(command);
  if (local || !endpoint || /--endpoint|[;&|#]/.test(command)) return command;
  return `${command} --endpoint ${/^[\w:/.-]+$/.test(endpoint) ? endpoint : `'${endpoint.replaceAll("'", "%27")}'`}`;
}

/** formerNames maps the ids of removed nodes to their names, which only the events still have. */
export const formerNames = events => new Map(events.filter(e => e.kind === 'node-removed').map(e => [e.node, /^node (.+) was removed/.exec(e.detail)?.[1]]));

/** dump writes bytes in hexadecimal, eight a line, with the text that they hold. */
export const dump = raw => Array.from({ length: Math.ceil(raw.length / 8) }, (_, i) => [...raw.subarray(i * 8, i * 8 + 8)])
  .map(row => row.map(b => b.toString(16).padStart(2, '0')).join(' ').padEnd(25) + row.map(b => b > 31 && b < 127 ? String.fromCharCode(b) : '·').join('')).join('\n');

/** fold joins events of one kind and machine that came together, so that 300 elections are one line. */
export function fold(events) {
  const out = [];
  for (const e of events) {
    const last = out.at(-1);
    if (last && e.node && last.kind === e.kind && last.node === e.node && Date.parse(e.time) - Date.parse(last.time) < 10_000) last.more++;
    else out.push({ ...e, more: 0 });
  }
  return out;
}

/** tell makes a sentence of an event: parts of text, with names and keys marked. */
export function tell(e, node, shard) {
  const n = { b: node(e.node) || 'a machine' }, s = e.more ? `${e.more + 1} shards` : { shard: e.shard, k: shard(e.shard) };
  switch (e.kind) {
    case 'node-dead': return { sign: 'bad', parts: [n, ' stopped answering'] };
    case 'node-back': return { sign: 'good', parts: [n, ' is back'] };
    case 'node-joined': return { sign: 'good', parts: [n, ' joined'] };
    case 'node-removed': return { sign: '', parts: [n, ' was taken out of the cluster'] };
    case 'leader-elected': return { sign: 'lead', parts: [n, ' leads ', s] };
    case 'move-started': return { sign: 'fill', parts: [n, e.more ? ' receives copies of ' : ' receives a copy of ', s] };
    case 'move-done': return { sign: 'copy', parts: [n, e.more ? ' has full copies of ' : ' has a full copy of ', s] };
    case 'shard-split': return { sign: 'cut', parts: [{ k: /"(.*)"/.exec(e.detail)?.[1] || '' }, ' and what follows became a shard of its own'] };
    case 'shards-merged': return { sign: 'cut', parts: [s, ' took in its neighbour'] };
    case 'rebalance-started': return { sign: '', parts: ['The load is being evened out'] };
    case 'config-changed': return { sign: '', parts: ['The settings were changed'] };
  }
  return { sign: '', parts: [e.detail.replace(/^./, c => c.toUpperCase())] };
}
