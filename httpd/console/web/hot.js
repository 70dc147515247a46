// The busiest keys and prefixes.
import { h, write } from './dom.js';
import { Sheet, keyLink, meter, without } from './sheet.js';
import { bytes, rate } from './words.js';

const MEASURES = ['operations', 'reads', 'writes', 'conflicts', 'bytes'];
const KEYS = 5, PREFIXES = 3;

/**
 * @typedef {object} HotKey
 * @property {string} [key]
 * @property {number} [shard]
 * @property {number} share
 * @property {number} reads_per_second
 * @property {number} writes_per_second
 * @property {number} conflicts_per_second
 * @property {number} bytes_per_second
 */

export class Hot {
  /**
   * @param {HTMLElement} root
   * @param {(path: string) => Promise<any>} ask returns a document, or null
   */
  constructor(root, ask) {
    this.root = root;
    this.ask = ask;
    this.by = MEASURES[0];
    this.sheet = new Sheet([
      { name: 'Key or prefix', kind: 'wide' }, { name: 'Shard', kind: 'number optional' }, { name: 'Share', kind: 'number share' },
      { name: 'Reads/s', kind: 'number' }, { name: 'Writes/s', kind: 'number' }, { name: 'Conflicts/s', kind: 'number' },
      { name: 'Bytes/s', kind: 'number optional' }]);
    this.note = h('p', { class: 'note' });
    const choice = h('select', { 'aria-label': 'Rank by' }, MEASURES.map(by => h('option', { value: by }, `by ${by}`)));
    choice.addEventListener('change', () => {
      this.by = choice.value;
      this.refresh();
    });
    root.append(h('header', { class: 'head' }, h('h2', { id: 'hot-h' }, 'Hot keys'), choice), this.sheet.table, this.note);
  }

  async refresh() {
    const hot = await this.ask(`/v1/hot?by=${this.by}&limit=${KEYS}`);
    if (hot?.by !== this.by) return;
    /** @type {(k: HotKey, isPrefix: boolean) => (string | Node | (string | Node)[])[]} */
    const row = (k, isPrefix) => [keyLink(k, isPrefix), String(k.shard || ''), [meter(k.share), `${Math.round(100 * k.share)}%`],
      rate(k.reads_per_second), rate(k.writes_per_second), rate(k.conflicts_per_second), bytes(k.bytes_per_second)];
    /** @type {HotKey[][]} */
    const [keys, prefixes] = [hot.keys, hot.prefixes.slice(0, PREFIXES)];
    this.sheet.draw([...keys.map(k => row(k, false)), ...prefixes.map(k => row(k, true))]);
    const recently = `the last ${hot.window.replace(/s$/, ' s')}`;
    let note = `Estimated from a sample of ${recently}.`;
    if (!keys.length) note = Object.values(hot.total).some(Boolean) ? `No key stands out by ${hot.by}.` : `No requests in ${recently}.`;
    write(this.note, `${note} ${without(hot.missing)}`.trim());
    this.root.hidden = false;
  }
}
