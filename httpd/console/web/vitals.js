// The row of figures under the headline, and the same for each machine.
import { h, write } from './dom.js';
import { COLUMNS, histogram, machine, overview, quantiles } from './figures.js';

const EVERY = 3000; // milliseconds between two readings of the metrics
const READINGS = 10; // that are kept; latency is that between the first and the last

export class Vitals {
  constructor(root, api) {
    this.api = api;
    this.readings = [];
    this.times = undefined;
    this.next = 0;
    this.figures = h('dl');
    this.rows = h('tbody');
    const heading = h('thead', {}, h('tr', {}, COLUMNS.map(name => h('th', { scope: 'col' }, name))));
    root.append(this.figures, h('details', {}, h('summary', { class: 'quiet' }, 'Each machine'),
      h('div', { class: 'machines', tabindex: '0' }, h('table', {}, heading, this.rows))));
  }

  /** measure reads the metrics of the node that the page uses, unless it has just done so. It never fails. */
  async measure() {
    if (Date.now() < this.next) return;
    this.next = Infinity;
    try {
      const response = await this.api.ask('/metrics'), home = this.api.homes[0];
      const buckets = histogram(await response.text()), at = Date.now();
      const recent = this.readings.filter(r => r.home === home && at - r.at < 2 * READINGS * EVERY);
      this.readings = [...recent, { home, at, buckets }].slice(-READINGS);
      this.times = recent.length ? quantiles(this.readings[0].buckets, buckets) : undefined;
    } catch {
      this.readings = [];
      this.times = undefined;
    }
    this.next = Date.now() + EVERY;
  }

  /** draw changes only the texts that differ, so that a selection stays. */
  draw(seen, now) {
    overview(seen, this.times, now).forEach((figure, i) => {
      const box = this.figures.children[i] || this.figures.appendChild(h('div', {}, h('dt'), h('dd', { class: 'figure' }), h('dd')));
      [figure.name, figure.value, figure.note].forEach((text, j) => write(box.children[j], text));
      box.children[1].title = figure.value;
      box.classList.toggle('tight', Boolean(figure.trouble));
    });
    while (this.rows.children.length > seen.nodes.length) this.rows.lastChild.remove();
    seen.nodes.forEach((n, i) => {
      const row = this.rows.children[i] || this.rows.appendChild(h('tr', {}, COLUMNS.map((_, j) => j ? h('td') : h('th', { scope: 'row' }))));
      machine(n).forEach((text, j) => write(row.children[j], text));
      row.classList.toggle('tight', !n.alive || Boolean(n.disk_full));
    });
  }
}
