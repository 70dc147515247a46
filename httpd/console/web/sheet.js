// The plain tables of the page, and the keys in them.
import { h } from './dom.js';
import { linkTo } from './links.js';

/**
 * @typedef {object} Column
 * @property {string} name
 * @property {string} [kind] CSS classes: "number" aligns to the right, "optional" is left out on a phone
 */

export class Sheet {
  /** @param {Column[]} columns */
  constructor(columns) {
    this.columns = columns;
    /** @type {HTMLElement} */
    this.body = h('tbody');
    /** @type {HTMLElement} */
    this.table = h('table', { class: 'sheet', hidden: true },
      h('thead', {}, h('tr', {}, columns.map(c => h('th', { scope: 'col', class: c.kind }, c.name)))), this.body);
  }

  /**
   * draw replaces only the cells that differ, so that the focus and a selection stay.
   * @param {(string | Node | (string | Node)[])[][]} rows
   */
  draw(rows) {
    this.table.hidden = !rows.length;
    while (this.body.children.length > rows.length) this.body.lastElementChild?.remove();
    rows.forEach((cells, i) => {
      const row = this.body.children[i] || this.body.appendChild(h('tr', {}, cells.map(() => h('td'))));
      cells.forEach((content, j) => {
        const cell = h('td', { class: this.columns[j].kind }, content);
        if (!cell.isEqualNode(row.children[j])) row.children[j].replaceWith(cell);
      });
    });
  }
}

/**
 * keyLink returns a link to a key or a prefix. Bytes that are not text are shown in base64, without a link.
 * @param {{key?: string, key_b64?: string, truncated?: boolean}} entry
 * @param {boolean} [isPrefix]
 * @returns {HTMLElement}
 */
export function keyLink({ key, key_b64: encoded, truncated }, isPrefix = false) {
  if (key == null) return h('span', { class: 'mono' }, encoded ? `base64 ${encoded}` : '');
  const href = linkTo(isPrefix || truncated || !key ? { prefix: key } : { key });
  return h('a', { class: 'mono', href }, key + (isPrefix || truncated ? '…' : ''));
}

/**
 * meter returns a bar that is filled to a share of its length.
 * @param {number} share
 * @returns {HTMLElement}
 */
export function meter(share) {
  const fill = h('u');
  fill.style.width = `${Math.round(100 * Math.min(1, share || 0))}%`;
  return h('i', { class: 'meter', 'aria-hidden': 'true' }, fill);
}

/**
 * without returns the sentence that names the nodes that are missing from a list, or "".
 * @param {{name: string}[]} missing
 * @returns {string}
 */
export function without(missing) {
  if (!missing.length) return '';
  return `Without ${missing.length > 3 ? `${missing.length} machines` : missing.map(m => m.name).join(', ')}, which did not answer.`;
}
