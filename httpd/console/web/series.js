// The arithmetic of the graphs. All functions are pure.

export const WIDTH = 300, HEIGHT = 60; // of a graph's coordinates
export const STEP = 10_000; // milliseconds between two points
const MINUTE = 60_000, HOUR = 60 * MINUTE;

/** @typedef {Record<string, number>} Point a point of /v1/history; its time is in milliseconds */

/**
 * merge adds points to those of the last hour. A known point stays if more nodes were part of it, so the
 * past does not shrink when a node stops.
 * @param {Point[]} known
 * @param {Point[]} fresh
 * @returns {Point[]}
 */
export function merge(known, fresh) {
  const byTime = new Map(known.map(p => [p.time, p]));
  for (const p of fresh) if (p.nodes >= (byTime.get(p.time)?.nodes || 0)) byTime.set(p.time, p);
  const all = [...byTime.values()].sort((a, b) => a.time - b.time);
  return all.filter(p => p.time > all[all.length - 1].time - HOUR);
}

/**
 * settled leaves out the newest point while it lacks nodes, which may be about to add their part.
 * @param {Point[]} points
 * @param {number} [silent] how many nodes did not answer
 * @returns {Point[]}
 */
export function settled(points, silent = 0) {
  const [before, last] = points.slice(-2);
  return last && last.nodes + silent < before.nodes ? points.slice(0, -1) : points;
}

/**
 * period returns how many milliseconds the graphs span: an hour, or less in a young cluster.
 * @param {Point[]} points
 * @returns {number}
 */
export function period(points) {
  const known = points.length ? points[points.length - 1].time - points[0].time : 0;
  return [5 * MINUTE, 15 * MINUTE].find(ms => known <= ms) || HOUR;
}

/**
 * ceiling returns a round top for an axis: 1, 2 or 5 times a power of ten, in a power of the unit.
 * @param {number} greatest
 * @param {number} unit 1000, or 1024 for bytes
 * @returns {number}
 */
export function ceiling(greatest, unit) {
  let scale = 1;
  while (greatest > 500 * scale) scale *= unit;
  return scale * ([1, 2, 5, 10, 20, 50, 100, 200].find(n => n * scale >= greatest) || 500);
}

/**
 * line returns the SVG path of one field. It has a gap wherever a point or the field is missing.
 * @param {Point[]} points
 * @param {string} field
 * @param {number} top the value at the upper edge
 * @returns {string}
 */
export function line(points, field, top) {
  const span = period(points);
  let path = '', previous = -Infinity;
  for (const p of points.filter(p => p[field] != null)) {
    const x = WIDTH * (1 - (points[points.length - 1].time - p.time) / span), y = HEIGHT * (1 - p[field] / top);
    const at = `${x.toFixed(1)} ${y.toFixed(1)}`;
    path += p.time - previous > STEP ? `M${at}h0` : `L${at}`; // h0 draws a lone point as a dot
    previous = p.time;
  }
  return path;
}
