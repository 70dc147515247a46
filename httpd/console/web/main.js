// Puts the page together: asks once a second while it is visible, and draws.
import { API, Refused, Silent } from './api.js';
import { Board } from './board.js';
import { Data } from './data.js';
import { Graphs } from './graphs.js';
import { Hot } from './hot.js';
import { Keyspaces } from './keyspaces.js';
import { Pulse } from './pulse.js';
import { ShardList } from './shardlist.js';
import { Slow } from './slow.js';
import { Vitals } from './vitals.js';
import { drawZones } from './zones.js';
import { h, write, address, command, star } from './dom.js';
import { rootsOf } from './links.js';
import { busyShards, loadOf, needsAttention } from './load.js';
import { clock, digest, fold, formerNames, headline, advice, limited, range, readable, tell, span, visible } from './words.js';

const $ = id => document.getElementById(id), query = new URLSearchParams(location.search);
let send = (...a) => fetch(...a), home = location.origin, tape = null;
if (query.has('story')) { // a recording instead of the cluster
  const { Tape } = await import('./player.js');
  tape = new Tape($('player'), Number(query.get('t')) || 0, () => beat());
  send = tape.send; home = 'http://127.0.0.1:7001'; document.body.classList.add('recorded');
}

// The page may only talk to the nodes that its server knew when it was loaded. In the first seconds of a cluster these
// may not be all, so it loads again.
const reloads = Number(sessionStorage.reloads || 0);
addEventListener('securitypolicyviolation', () => {
  if (reloads < 5) { sessionStorage.reloads = reloads + 1; setTimeout(() => location.reload(), 1000); }
}, { once: true });

const EVENTS = 1000; // asked for at once, the most that a node returns
const ROWS = 24; // shards that are shown at once
const SURVEY = 3000; // milliseconds between two rounds of the questions that go to all nodes
const api = new API(send, home), board = new Board($('racks')), vitals = new Vitals($('vitals'), api);
const keyspaces = new Keyspaces($('keyspaces'), api);
if (!tape) address(home);
let seen = null, heard = 0, events = [], turn = 0, served = '', config, version, rules = [], locked = false;
let busy = new Set(), roots = null; // roots: the prefixes of a token that may not see the cluster

/** heardOf marks nodes that missed two reports as silent at once; the control plane waits 5 s before it calls them dead. */
function heardOf(nodes) {
  const last = n => Date.parse(n.last_seen) || 0, newest = Math.max(...nodes.map(last));
  return nodes.map(n => ({ ...n, alive: n.alive && newest - last(n) < 2500 }));
}
/** byZone orders machines by zone, then by name. */
const byZone = (a, b) => (a.zone || '').localeCompare(b.zone || '') || a.name.localeCompare(b.name, 'en', { numeric: true });
const nodeName = id => seen?.nodes.find(n => n.id === id)?.name, shardOf = id => seen?.shards.find(s => s.id === id);
const shardName = id => { const s = shardOf(id); return s && range(s); };

/** survey returns a document, or null: the headline reports a cluster that does not respond, and older releases lack some routes. */
const survey = path => api.ask(path, { headers: { 'Quorate-Timeout': '2s' } }).then(res => res.json()).catch(() => null);
const graphs = new Graphs($('graphs'), survey), hot = new Hot($('hot'), survey), slow = new Slow($('slow'), survey);
const shardList = new ShardList($('shards'), survey, nodeName, id => {
  if (!shardOf(id)) seen.shards = [...seen.shards, shardList.shards.find(s => s.id === id)].sort((a, b) => a.start < b.start ? -1 : 1);
  board.open = id; paint(); board.detail?.scrollIntoView({ block: 'center' });
});
let surveyed = 0;
/** surveys refreshes these one after another, so that a node that hangs holds up one connection only. */
async function surveys() {
  if (tape || Date.now() < surveyed + SURVEY) return;
  surveyed = Infinity;
  try { for (const part of roots ? [hot, slow] : [graphs, shardList, hot, slow]) await part.refresh(); } finally { surveyed = Date.now(); }
}

const data = new Data($('data'), api, (key, shard) => {
  board.key = key; board.found = key == null ? null : shard; $('floor').classList.toggle('editing', key != null); if (seen) paint();
}, by => {
  if (!seen) return [`shard ${board.found}`];
  const s = shardOf(board.found), leads = s?.leader || by, copies = s?.replicas.filter(r => r.voter && r.node !== leads && seen.nodes.find(n => n.id === r.node)?.alive).map(r => nodeName(r.node)) || [];
  return [h('b', {}, nodeName(leads) || 'no leader yet'), copies.length ? `, copies on ${copies.join(' and ')}` : ''];
});
data.live = !tape;
$('token').onclick = () => { api.identify(''); location.reload(); };
const pulse = new Pulse($('pulse'), () => { pulse.on = !pulse.on; pulse.refused = ''; tape ? tape.pulse(pulse) : run(); pulse.draw(); });

const pause = ms => new Promise(r => setTimeout(r, ms));

/**
 * run writes and reads four times a second, in turn at a shard of each leader, so that every failure shows.
 * It deletes a key that does not exist: this is written like any other change, and leaves nothing behind.
 */
let running = false;
async function run() {
  if (running) return;
  running = true;
  const starts = [...new Map(seen.shards.filter(s => !s.binary).map(s => [s.leader, s.start])).values()];
  for (let i = 0; pulse.on && starts.length; i++) {
    if (document.hidden) { await pause(250); continue; }
    const began = performance.now(), path = '/v1/kv/' + encodeURIComponent(starts[i % starts.length] + '\u0001pulse'), tick = [];
    for (const o of [{ method: 'DELETE' }, { patient: true }]) {
      const t = performance.now();
      try { await api.ask(path, o); } catch (e) {
        if (e.status === 401 || e.status === 403) { pulse.on = false; pulse.refused = 'The pulse needs a token that may write and read all keys.'; break; }
        if (e.status !== 404) { tick.push(null); continue; }
      }
      tick.push(performance.now() - t);
    }
    if (pulse.on) pulse.add(tick);
    pulse.draw();
    await pause(Math.max(0, 250 - (performance.now() - began)));
  }
  running = false;
}

/** speak changes the sentence only when it differs: it is read aloud. */
function speak({ level, alarm = '', title, sub }) {
  document.body.dataset.level = level;
  if ($('title').textContent !== [alarm, visible(title)].filter(Boolean).join(' ')) $('title').replaceChildren(...(alarm ? [h('em', {}, alarm), title && ' '] : []), visible(title));
  write($('sub'), sub);
}

function paint() {
  const d = digest(seen, api.now()), say = headline(d);
  speak(say);
  document.title = `${say.alarm || say.title} – Quorate`;
  write($('served'), tape ? 'A recording, not your cluster' : `Connected to ${nodeName(seen.version.node) || 'a machine that has left'}`);
  $('floor').classList.toggle('wide', d.nodes.length > 7);
  const list = advice(seen.problems, seen.nodes), calm = !tape && say.level === 'ok' && !d.dead.length;
  const stop = calm && d.worst > 2 && d.nodes.findLast(n => n.id !== seen.version.node)?.stop_command, text = JSON.stringify([list, calm, stop]);
  if ($('todo').dataset.for !== text) {
    $('todo').dataset.for = text;
    $('todo').replaceChildren(...list.map(p => h('li', {}, h('span', {}, p.say), p.command && command(p.command))),
      calm ? h('li', {}, h('a', { class: 'quiet', href: '?story' }, 'Watch what happens when a machine stops')) : '',
      stop ? h('li', {}, h('span', {}, 'Or stop one'), command(stop)) : '');
  }
  if (!tape) address(api.homes[0]);
  vitals.draw(seen, api.now());
  const many = d.total > ROWS, shown = s => busy.has(s.id) || s.id === board.found || s.id === board.open || needsAttention(s, d.alive, d.rf);
  busy = busyShards(d.shards, d.total, d.nodes.filter(n => n.alive).reduce((sum, n) => sum + loadOf(n), 0), busy);
  board.draw({ ...d, busy, shards: many ? d.shards.filter(shown) : d.shards });
  shardList.follow(many ? d.total : 0, busy);
  if (!tape) drawZones($('zones'), seen);
  data.follow();
}

function stories() {
  const former = formerNames(events);
  const named = ({ shard, k }) => k ? [`shard ${shard} (`, h('code', {}, k), ')'] : shard === 1 ? 'the meta shard' : `shard ${shard}`;
  const rows = fold(events).slice(-40).reverse().map(e => {
    const { sign, parts } = tell(e, id => nodeName(id) || former.get(id), shardName);
    return h('li', {}, h('time', { datetime: e.time }, clock(Date.parse(e.time))), h('i', { class: sign && 'sign ' + sign, 'aria-hidden': 'true' }, sign === 'lead' ? star() : ''),
      h('p', {}, parts.flatMap(p => typeof p === 'string' ? p : p.b ? h('b', {}, p.b) : p.shard ? named(p) : h('code', {}, p.k))));
  });
  $('story').replaceChildren(h('header', { class: 'head' }, h('h2', { id: 'story-h' }, 'What happened')), h('ol', {}, rows));
}

/** news returns the events after those that are known. */
async function news() {
  const out = [];
  for (let after = tape ? 0 : events.at(-1)?.seq || 0; ;) {
    const page = (await api.json(`/v1/events?limit=${EVENTS}&after=${after}`)).events;
    out.push(...page);
    if (page.length < EVENTS) return out;
    after = page.at(-1).seq;
  }
}

/** keysOnly is the beat for a token that may not see the cluster. */
async function keysOnly() {
  const first = !roots;
  roots = rootsOf((await api.json('/v1/tokens/self')).grants);
  speak(limited(roots)); document.title = 'Keys – Quorate'; write($('served'), '');
  $('gate').hidden = true; document.body.classList.remove('stale', 'blank');
  surveys(); data.follow();
  if (first) await data.start(roots);
}

async function beat() {
  try {
    const first = !seen;
    $('token').hidden = Boolean(tape) || !api.token;
    // Alone: without a token that may see the cluster one request is refused, not five.
    if (roots || first && await api.json('/v1/cluster').then(() => false, e => { if (e.status !== 403) throw e; return true; })) return await keysOnly();
    const [nodes, { shards, summary }, trouble, cluster, fresh] = await Promise.all([...['nodes', 'shards?top=' + ROWS, 'problems', 'cluster'].map(p => api.json('/v1/' + p)), news()]);
    const all = shards.length === summary.shards;
    if (!all) { // the shard of the open key and the one in the open row need not be among those
      const wanted = [...new Set([board.found, board.open])].filter(id => id && !shards.some(s => s.id === id));
      shards.push(...(await Promise.all(wanted.map(id => api.json('/v1/shards/' + id).catch(() => null)))).filter(Boolean));
    }
    if (first || turn++ % 10 === 0 || served !== api.homes[0]) { // what changes seldom
      [config, version] = await Promise.all([api.json('/v1/config'), api.json('/v1/version')]); served = api.homes[0];
      if (!tape) rules = await api.json('/v1/rules').then(r => r.rules, () => rules); // a node of an older release has no such route
    }
    seen = { version, config, rules, cluster, summary, problems: trouble.problems,
      nodes: (all ? heardOf(nodes.nodes) : nodes.nodes).sort(byZone), // the summary counts as the nodes do
      shards: shards.map(readable).sort((a, b) => a.start < b.start ? -1 : 1) };
    api.know(seen.nodes); heard = api.now();
    $('gate').hidden = true; document.body.classList.remove('stale', 'blank'); if (first) pulse.draw();
    if (!tape && turn % 5 === 0) keyspaces.refresh();
    vitals.measure(); // the next beat shows the result
    paint(); surveys(); data.counted(summary.keys);
    if (fresh.length || first) {
      if (!tape && !first) fresh.forEach(e => {
        const n = seen.nodes.find(n => n.id === e.node), at = e.kind === 'node-dead' && n ? n.last_seen : e.time; // it died before it was declared dead
        pulse.tell(e.kind, n?.name || 'a machine', api.now() - Date.parse(at));
      });
      events = (tape ? fresh : [...events, ...fresh]).slice(-EVENTS); stories();
    }
    if (first) await data.start(['']);
  } catch (e) { failed(e); }
}

/** ask shows the form for a token. Nothing is asked of the cluster until it is sent. */
function ask(status) {
  locked = true; seen = roots = null;
  speak({ level: 'locked', title: status === 403 ? 'This token may not see the cluster.' : api.token ? 'This token is not valid.' : 'This cluster needs a token.',
    sub: 'Paste one here. It stays in this tab.' });
  const input = h('input', { type: 'password', 'aria-label': 'Token', placeholder: 'qrt_…', autocomplete: 'off' });
  $('gate').replaceChildren(h('div', { class: 'enter' }, input, h('button', { class: 'main' }, 'Open')),
    h('p', {}, 'No token yet? This command creates one:'), command('quorate token create --role reader --name console'));
  $('gate').onsubmit = e => { e.preventDefault(); if (!input.value.trim()) return; api.identify(input.value.trim()); locked = false; beat(); };
  $('gate').hidden = false;
  input.focus();
}

function failed(e) {
  if (e instanceof Refused && (e.status === 401 || e.status === 403)) return locked || ask(e.status);
  if (!(e instanceof Silent || e instanceof Refused)) console.error(e);
  if (heard) document.body.classList.add('stale');
  if (e instanceof Refused) return speak({ level: 'bad', alarm: 'The cluster cannot report its state.', title: '', sub: `${e.message}. Data may still be served. The page asks again every second.` });
  speak({ level: 'bad', alarm: 'No machine answers this page.', title: '', sub: heard ? `Below is what was known ${span(api.now() - heard)} ago. The page keeps trying every address of the cluster.` : `Is the cluster running? The page tries ${api.homes[0]} every second.` });
}

addEventListener('resize', () => pulse.draw());
if (tape) { tape.pulse(pulse); tape.start(); } else {
  for (;;) {
    if (!document.hidden && !locked) await beat();
    await pause(1000);
  }
}
