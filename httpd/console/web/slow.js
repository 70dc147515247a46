// The latest slow requests, each with what it waited for longest.
import { h, write } from './dom.js';
import { duration } from './figures.js';
import { Sheet, keyLink, without } from './sheet.js';
import { clock } from './words.js';

const SHOWN = 6;

/**
 * @typedef {object} SlowRequest
 * @property {string} id
 * @property {string} time
 * @property {number} duration_ms
 * @property {string} op
 * @property {string} [key]
 * @property {string} [key_b64]
 * @property {string} [token_name]
 * @property {number} [shard]
 * @property {string} node_name
 * @property {string} [served_by_name]
 * @property {string} [code]
 * @property {string} cause
 */

/** @type {(r: SlowRequest) => (string | Node | (string | Node)[])[]} */
function row(r) {
  const facts = [r.shard && `shard ${r.shard}`, r.served_by_name && `served by ${r.served_by_name}`, `through ${r.node_name}`,
    r.token_name && `token ${r.token_name}`, `request ${r.id}`];
  return [
    h('time', { datetime: r.time }, clock(Date.parse(r.time))), duration(r.duration_ms / 1000),
    [`${r.op} `, keyLink(r, r.op === 'scan' || r.op === 'delete-range'), r.code ? h('span', { class: 'note' }, ` (${r.code})`) : '',
      h('p', {}, `Mostly ${r.cause}`), h('p', { class: 'note' }, facts.filter(Boolean).join(', '))],
  ];
}

export class Slow {
  /**
   * @param {HTMLElement} root
   * @param {(path: string) => Promise<any>} ask returns a document, or null
   */
  constructor(root, ask) {
    this.root = root;
    this.ask = ask;
    this.sheet = new Sheet([{ name: 'Time' }, { name: 'Took', kind: 'number' }, { name: 'Request', kind: 'wide' }]);
    this.note = h('p', { class: 'note' });
    root.append(h('header', { class: 'head' }, h('h2', { id: 'slow-h' }, 'Slow requests')), this.sheet.table, this.note);
  }

  async refresh() {
    const slow = await this.ask(`/v1/slow?limit=${SHOWN}`);
    if (!slow) return;
    this.sheet.draw(slow.requests.map(row));
    const limit = slow.threshold.replace(/(\d)(m?s)$/, '$1 $2');
    let note = slow.requests.length ? `The latest requests that took longer than ${limit}.` : `No recent request took longer than ${limit}.`;
    if (slow.threshold === '0s') note = 'The slow log is turned off.';
    write(this.note, `${note} ${without(slow.missing)}`.trim());
    this.root.hidden = false;
  }
}
