// The board: machines across, shards down, a copy in each cell.
import { h, star, write, calm, command } from './dom.js';
import { loadOf } from './load.js';
import { meter } from './sheet.js';
import { bytes, count, number, rate, span, until } from './words.js';

const WORDS = { lead: 'leader', copy: 'copy', gone: 'no answer', fill: 'receives a copy', failed: 'stopped', lags: 'behind' };

const short = key => key.length > 12 ? '…' + key.slice(-11) : key;

/**
 * lagOf describes how far a copy is behind its leader.
 * @param {{lag_ms: number}} replica
 * @returns {string}
 */
const lagOf = replica => `${span(replica.lag_ms)} behind`;

export class Board {
  constructor(root) { this.root = root; this.rows = new Map(); this.heads = new Map(); this.open = null; this.found = null; this.cols = ''; }

  state(d, s, n) {
    const r = s.replicas.find(r => r.node === n.id);
    if (s.change?.to === n.id) return 'fill';
    if (!r) return '';
    if (!n.alive) return 'gone';
    if (r.failure) return 'failed';
    if (r.voter && r.lagging) return 'lags';
    return s.leader === n.id ? 'lead' : r.voter ? 'copy' : 'fill';
  }

  draw(d) {
    this.d = d;
    const many = d.total > d.shards.length, cols = d.nodes.map(n => n.id).join() + many;
    this.most = Math.max(1, ...d.shards.map(loadOf));
    this.fresh = cols !== this.cols;
    if (this.fresh) this.build(d), this.cols = cols;
    write(this.corner, many ? '' : count(d.total, 'shard'));
    d.nodes.forEach(n => this.head(d, n));
    let before = null;
    const keep = new Set();
    if (many) { keep.add('all'); this.totals(d); before = this.rows.get('all').tr.nextSibling; }
    for (const s of d.shards) {
      keep.add(s.id);
      const row = this.rows.get(s.id) || this.row(s, d);
      if (row.tr.parentNode !== this.body || row.tr.previousSibling !== before) before ? before.after(row.tr) : this.body.prepend(row.tr);
      before = row.tr;
      this.fill(d, s, row);
      if (this.open === s.id) { this.detail ||= h('tr', { class: 'detail' }, h('td', { colspan: d.nodes.length + 1 })); before.after(this.detail); before = this.detail; this.explain(d, s); }
    }
    if (this.open == null) this.detail?.remove();
    for (const [id, row] of this.rows) if (!keep.has(id)) { row.tr.remove(); this.rows.delete(id); }
  }

  build(d) {
    this.rows.clear(); this.heads.clear();
    const n = d.nodes.length;
    this.root.className = 'scroll ' + (n > 12 ? 'dense' : n > 7 ? 'close' : 'roomy');
    this.head1 = h('tr', {}, h('th', { scope: 'col', class: 'corner' }, this.corner = h('span')));
    for (const x of d.nodes) {
      const parts = { name: h('b', {}, x.name), state: h('span', { class: 'state' }) };
      const th = h('th', { scope: 'col' }, parts.name, parts.state);
      this.heads.set(x.id, { th, ...parts }); this.head1.append(th);
    }
    this.body = h('tbody');
    this.root.style.setProperty('--n', n);
    this.root.replaceChildren(h('table', { 'aria-describedby': 'board-h' }, h('thead', {}, this.head1), this.body));
  }

  head(d, n) {
    const x = this.heads.get(n.id), used = n.disk_free ? n.disk_bytes / (n.disk_bytes + n.disk_free) : 0;
    x.th.className = n.alive ? '' : 'dead';
    write(x.state, !n.alive ? (n.last_seen ? `gone ${span(d.now - Date.parse(n.last_seen))}` : 'no answer') : n.state !== 'active' ? n.state : n.disk_full ? 'disk full' : used > .8 ? `disk ${Math.round(used * 100)}% full` : bytes(n.bytes));
    x.state.classList.toggle('tight', n.alive && (used > .8 || Boolean(n.disk_full)));
    x.th.title = `${n.name}, zone ${n.zone}, ${n.http_address}: ${count(n.replicas, 'copy', 'copies')}, leads ${number(n.leaders)}`;
  }

  row(s, d) {
    const label = h('span', { class: 'keys' }, h('span'), h('span', { class: 'until' })), size = h('span', { class: 'size' });
    const load = h('span', { class: 'load' }, meter(0), h('span'), h('mark', {}, 'busy'));
    const button = h('button', { type: 'button', 'aria-expanded': 'false', onclick: () => { this.open = this.open === s.id ? null : s.id; this.draw(this.d); } }, label, h('span', { class: 'size' }, `#${s.id}`), load, size);
    const cells = new Map(d.nodes.map(n => [n.id, h('td')]));
    const tr = h('tr', { class: this.fresh ? '' : 'new' }, h('th', { scope: 'row' }, button), ...cells.values());
    const row = { tr, button, label, load, size, cells, states: new Map(), leader: null };
    this.rows.set(s.id, row);
    return row;
  }

  fill(d, s, row) {
    write(row.label.firstChild, s.start || 'first key'); write(row.label.lastChild, ` … ${until(s)}`); const unled = !d.alive.has(s.leader);
    write(row.size, unled ? 'no leader' : bytes(s.bytes)); row.tr.classList.toggle('unled', unled);
    const [bar, figure, mark] = row.load.children;
    bar.replaceWith(meter(loadOf(s) / this.most)); write(figure, `${rate(loadOf(s))}/s`); mark.hidden = !d.busy.has(s.id);
    row.button.title = `Shard ${s.id}: ${rate(s.reads_per_second)} reads and ${rate(s.writes_per_second)} writes per second`;
    row.button.setAttribute('aria-expanded', String(this.open === s.id));
    row.tr.classList.toggle('found', this.found === s.id);
    for (const n of d.nodes) {
      const td = row.cells.get(n.id), state = this.state(d, s, n);
      if (row.states.get(n.id) !== state) {
        row.states.set(n.id, state);
        td.className = n.alive ? '' : 'dead';
        if (!state) { td.replaceChildren(h('span', { class: 'sr' }, '–')); continue; }
        const c = td.querySelector('.c') || h('i', { class: 'c' }), word = h('span', { class: 'word' }, WORDS[state]);
        c.className = 'c ' + state;
        c.replaceChildren(...(state === 'lead' ? [star(), word] : state === 'fill' ? [h('u'), h('span', { class: 'sr' }, 'receives a copy, '), word] : [word]));
        if (!c.isConnected) td.replaceChildren(c);
      }
      td.classList.toggle('dead', !n.alive);
      if (state === 'lead' || state === 'copy') write(td.querySelector('.word'), this.found === s.id ? short(this.key) : WORDS[state]);
      if (state === 'lags') write(td.querySelector('.word'), lagOf(s.replicas.find(r => r.node === n.id)));
      if (state === 'fill') {
        const part = s.change?.progress;
        td.firstChild.firstChild.style.transform = `scaleX(${part ?? 0})`;
        write(td.querySelector('.word'), part == null ? 'on its way' : `${Math.round(part * 100)}%`);
      }
    }
    if (s.leader && row.leader && row.leader !== s.leader) this.fly(row, row.leader, s.leader);
    if (s.leader) row.leader = s.leader;
  }

  /** fly moves the star from the old leader's cell to the new one's. */
  fly(row, from, to) {
    const a = row.cells.get(from), b = row.cells.get(to), mark = b?.querySelector('svg');
    if (!a || !mark || calm()) return;
    const dx = a.getBoundingClientRect().left - b.getBoundingClientRect().left;
    const time = { duration: 1000, easing: 'linear' };
    mark.animate([{ transform: `translateX(${dx}px) scale(1.7)`, color: 'var(--lead)', easing: 'cubic-bezier(.5,0,.2,1)' },
      { transform: 'scale(1.7)', color: 'var(--lead)', offset: .7 }, { transform: 'none', color: 'var(--on-lead)' }], time);
    mark.parentNode.animate([{ background: 'var(--copy)', color: 'var(--on-copy)' }, { background: 'var(--copy)', color: 'var(--on-copy)', offset: .7 }, {}], time);
  }

  /** totals comes first when there are too many shards for a row each: a bar for each machine, in the same colours. */
  totals(d) {
    let row = this.rows.get('all');
    if (!row) {
      const cells = new Map(d.nodes.map(n => [n.id, h('td', {}, h('i', { class: 'sum' }, h('u')), h('span', { class: 'sr' }))]));
      const why = h('tr', { class: 'why' }, h('th', { scope: 'row' }), ...d.nodes.map(n => h('td', { class: n.alive ? '' : 'dead' })));
      row = { tr: h('tr', { class: 'all' }, h('th', { scope: 'row' }, h('span', { class: 'keys' })), ...cells.values()), cells };
      this.rows.set('all', row); this.body.prepend(row.tr, why);
    }
    write(row.tr.querySelector('.keys'), `All ${number(d.total)} shards`);
    write(row.tr.nextSibling.firstChild, d.shards.length ? 'Busy, moving or short of copies:' : 'No shard stands out.');
    const most = Math.max(...d.nodes.map(n => n.replicas), 1);
    for (const n of d.nodes) {
      const td = row.cells.get(n.id), c = n.replicas, l = n.leaders; td.className = n.alive ? '' : 'dead';
      td.firstChild.style.height = 48 * c / most + 'px'; td.firstChild.firstChild.style.height = 100 * l / (c || 1) + '%';
      td.title = `${number(c)} copies, leads ${number(l)}`; write(td.lastChild, td.title);
    }
  }

  /** explain fills the row that opens under a shard: what an operator asks next, and the commands. */
  explain(d, s) {
    const td = this.detail.firstChild, name = id => d.nodes.find(n => n.id === id)?.name;
    const state = JSON.stringify([s.id, s.leader, s.replicas.map(r => [r.node, r.voter, r.lagging, d.alive.has(r.node)])]);
    const top = Math.max(...s.replicas.map(r => r.applied_index));
    const behind = r => !d.alive.has(r.node) ? 'no answer' : r.failure ? r.failure : r.lagging ? lagOf(r)
      : r.applied_index === top ? 'up to date' : `${number(top - r.applied_index)} changes behind`;
    const order = [...s.replicas].sort((a, b) => (b.node === s.leader) - (a.node === s.leader) || b.applied_index - a.applied_index);
    if (td.dataset.for !== state) { // built anew only when its shape changes, so that a selected command stays selected
      td.dataset.for = state;
      const next = order.find(r => r.voter && !r.lagging && r.node !== s.leader && d.alive.has(r.node));
      td.replaceChildren(h('div', { class: 'facts' }, h('p'), h('ul', {}, order.map(r => h('li', {}, h('b', {}, name(r.node)), h('span')))),
        h('ul', { class: 'commands' }, next && h('li', {}, `Let ${name(next.node)} lead`, command(`quorate shards transfer ${s.id} ${name(next.node)}`)),
          h('li', {}, 'Cut it in two', command(`quorate shards split ${s.id}`)))));
    }
    write(td.querySelector('p'), `Shard ${s.id} holds about ${count(s.keys, 'key')} and serves ${count(Math.round(s.reads_per_second), 'read')} and ${count(Math.round(s.writes_per_second), 'write')} a second.`);
    td.querySelectorAll('.facts > ul:not(.commands) span').forEach((el, i) => write(el, behind(order[i]) + (order[i].node === s.leader ? `, leads in term ${s.term}` : '')));
  }
}
