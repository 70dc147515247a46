// Graphs of the last hour. The nodes keep the points, so they are there when the page opens.
import { h, svg, write } from './dom.js';
import { duration } from './figures.js';
import { HEIGHT, STEP, WIDTH, ceiling, line, merge, period, settled } from './series.js';
import { without } from './sheet.js';
import { bytes, clock, rate } from './words.js';

/**
 * @typedef {object} Graph
 * @property {string} name
 * @property {(value: number) => string} format
 * @property {number} [unit] see ceiling
 * @property {[field: string, label: string, style: string][]} series one without a style has no line
 */

/** @type {Graph[]} */
const GRAPHS = [
  { name: 'Operations/s', format: rate, series: [['reads_per_second', 'reads', 'first'], ['writes_per_second', 'writes', 'second']] },
  { name: 'Latency', format: ms => duration(ms / 1000), series: [['p50_ms', 'median', 'first'], ['p99_ms', '99%', 'second']] },
  { name: 'Errors/s', format: rate, series: [['refused_per_second', 'refused', 'alarm'], ['failed_per_second', 'failed', 'second']] },
  { name: 'Disk', format: bytes, unit: 1024, series: [['disk_bytes', 'used', 'first'], ['disk_free', 'least free', '']] },
];

export class Graphs {
  /**
   * @param {HTMLElement} root
   * @param {(path: string) => Promise<any>} ask returns a document, or null
   */
  constructor(root, ask) {
    this.root = root;
    this.ask = ask;
    /** @type {import('./series.js').Point[]} */
    this.points = [];
    /** @type {{name: string}[]} */
    this.missing = [];
    /** @type {number | null} where the pointer is, from 0 at the left edge to 1 */
    this.pointer = null;
    this.incomplete = false; // a node is back, and its earlier points may be missing
    this.title = h('h2', { id: 'graphs-h' });
    this.note = h('p', { class: 'note' });
    this.panels = GRAPHS.map(graph => this.panel(graph));
    root.append(h('header', { class: 'head' }, this.title, this.note), h('div', { class: 'panels' }, this.panels.map(p => p.figure)));
  }

  /** @param {Graph} graph */
  panel(graph) {
    const lines = graph.series.map(([, , style]) => svg('path', { class: style })), cursor = svg('path', { class: 'cursor' });
    const plot = svg('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' }, cursor, ...lines);
    plot.addEventListener('pointermove', e => {
      const box = plot.getBoundingClientRect();
      this.pointer = (e.clientX - box.left) / box.width;
      this.draw();
    });
    plot.addEventListener('pointerleave', () => {
      this.pointer = null;
      this.draw();
    });
    const top = h('span', { title: 'The upper edge of the graph' }), values = graph.series.map(() => h('b'));
    const legend = h('ul', {}, graph.series.map(([, label, style], i) => h('li', { class: style }, values[i], ' ', label)));
    return { graph, lines, cursor, top, values, figure: h('figure', {}, h('figcaption', {}, graph.name, top), plot, legend) };
  }

  /** refresh asks for the newest points, or for all if a node that was missing is back. */
  async refresh() {
    const last = this.points.at(-1);
    const history = await this.ask('/v1/history' + (last && !this.incomplete ? `?since=${new Date(last.time - 3 * STEP).toISOString()}` : ''));
    if (!history) return;
    this.incomplete = history.missing.length < this.missing.length;
    this.missing = history.missing;
    this.points = merge(this.points, history.points.map((/** @type {any} */ p) => ({ ...p, time: Date.parse(p.time) })));
    this.root.hidden = false;
    this.draw();
  }

  draw() {
    const points = settled(this.points, this.missing.length), span = period(points), last = points.at(-1);
    const pointed = last && this.pointer != null ? last.time - STEP * Math.round((1 - this.pointer) * span / STEP) : null;
    const shown = pointed == null ? last : points.find(p => p.time === pointed);
    write(this.title, span < 3_600_000 ? `The last ${span / 60_000} minutes` : 'The last hour');
    const partial = last && points.filter(p => p.nodes < last.nodes).pop();
    const notes = [
      last ? `Figures at ${clock(pointed ?? last.time)} UTC.` : 'The first point comes within 15 s.',
      partial && `Until ${clock(partial.time)}, machines that started later are missing.`, without(this.missing),
    ];
    write(this.note, notes.filter(Boolean).join(' '));
    for (const { graph, lines, cursor, top, values } of this.panels) {
      const heights = graph.series.filter(([, , style]) => style).flatMap(([field]) => points.map(p => p[field] || 0));
      const upper = ceiling(Math.max(0, ...heights), graph.unit || 1000);
      write(top, graph.format(upper).replace('.0', ''));
      cursor.setAttribute('d', this.pointer == null ? '' : `M${this.pointer * WIDTH} 0V${HEIGHT}`);
      graph.series.forEach(([field, , style], i) => {
        const drawn = style === 'alarm' ? points.some(p => p[field]) : style; // the colour of alarm needs a reason
        lines[i].setAttribute('d', drawn ? line(points, field, upper) : '');
        write(values[i], shown?.[field] == null ? '–' : graph.format(shown[field]));
      });
    }
  }
}
