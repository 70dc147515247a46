// The list of all shards in the order of their keys, for clusters that have too many for the board.
import { h, write } from './dom.js';
import { loadOf, search } from './load.js';
import { Sheet, meter } from './sheet.js';
import { bytes, count, number, range, rate, readable } from './words.js';

const PAGE = 10;
const UNASKED_MAX = 1000; // a longer list is megabytes, so it is read only on request
const MS_PER_SHARD = 5; // between two readings

export class ShardList {
  /**
   * @param {HTMLElement} root
   * @param {(path: string) => Promise<any>} ask returns a document, or null
   * @param {(id?: string) => string | undefined} nodeName
   * @param {(id: number) => void} open shows a shard on the board
   */
  constructor(root, ask, nodeName, open) {
    this.root = root;
    this.ask = ask;
    this.nodeName = nodeName;
    this.open = open;
    /** @type {import('./load.js').Shard[] | null} */
    this.shards = null;
    /** @type {Set<number>} */
    this.busy = new Set();
    this.total = 0;
    this.page = 0;
    this.wanted = false;
    this.next = 0; // the earliest time of the next reading
    this.input = h('input', { id: 'find-shard', type: 'search', placeholder: 'A key, a shard’s number or its leader', 'aria-label': 'Search the shards',
      autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', oninput: () => this.turn(0) });
    this.sheet = new Sheet([
      { name: 'Shard', kind: 'number' }, { name: 'Keys', kind: 'wide' }, { name: 'Leader', kind: 'optional' }, { name: 'Size', kind: 'number optional' },
      { name: 'Load', kind: 'share optional' }, { name: 'Reads/s', kind: 'number' }, { name: 'Writes/s', kind: 'number' }]);
    /** @type {(label: string, by: number) => HTMLButtonElement} */
    const button = (label, by) => h('button', { type: 'button', class: 'quiet', onclick: () => this.turn(this.page + by) }, label);
    this.buttons = { list: button('List them', 0), previous: button('Previous', -1), next: button('Next', 1) };
    this.position = h('span');
    root.append(h('header', { class: 'head' }, h('h2', { id: 'shards-h' }, 'All shards'), this.input), this.sheet.table,
      h('nav', { class: 'pages', 'aria-label': 'Pages of shards' }, this.position, ...Object.values(this.buttons)));
  }

  /**
   * follow takes what the page has learned of the shards.
   * @param {number} total 0 hides the list
   * @param {Set<number>} busy
   */
  follow(total, busy) {
    this.total = total;
    this.busy = busy;
    this.root.hidden = !total;
    if (total) this.draw();
  }

  /** @param {number} page */
  turn(page) {
    this.page = page;
    this.wanted = true;
    this.draw();
    if (!this.shards) this.refresh();
  }

  async refresh() {
    if (!this.total || this.total > UNASKED_MAX && !this.wanted || Date.now() < this.next) return;
    this.next = Infinity;
    const answer = await this.ask('/v1/shards');
    this.next = answer ? Date.now() + this.total * MS_PER_SHARD : 0;
    this.shards = answer ? answer.shards.map(readable) : this.shards;
    this.draw();
  }

  draw() {
    const all = this.shards || [], found = this.input.value ? search(all, this.input.value, this.nodeName) : all;
    const pages = Math.ceil(found.length / PAGE), most = all.reduce((load, s) => Math.max(load, loadOf(s)), 1);
    this.page = Math.max(0, Math.min(this.page, pages - 1));
    const first = this.page * PAGE, shown = found.slice(first, first + PAGE);
    this.sheet.draw(shown.map(s => [
      String(s.id),
      [h('button', { type: 'button', class: 'mono', 'data-shard': s.id, onclick: () => this.open(s.id) }, range(s)), this.busy.has(s.id) ? h('mark', {}, 'busy') : ''],
      this.nodeName(s.leader) || 'none', bytes(s.bytes), meter(loadOf(s) / most), rate(s.reads_per_second), rate(s.writes_per_second),
    ]));
    write(this.position, pages > 1 ? `${number(first + 1)} to ${number(first + shown.length)} of ${number(found.length)}`
      : count(this.shards ? found.length : this.total, 'shard'));
    this.buttons.list.hidden = Boolean(this.shards);
    this.buttons.previous.hidden = this.buttons.next.hidden = pages < 2;
    this.buttons.previous.disabled = this.page === 0;
    this.buttons.next.disabled = this.page >= pages - 1;
  }
}
