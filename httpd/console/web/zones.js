// Zones with their machines and distances, and the rules that place keys in them.
import { h } from './dom.js';
import { count, number } from './words.js';

/** zoneLines describes each zone: its machines, and the shortest round trip to them from the machine that answered. */
function zoneLines(nodes, self) {
  const from = nodes.find(n => n.id === self)?.name;
  return [...new Set(nodes.map(n => n.zone))].map(zone => {
    const there = nodes.filter(n => n.zone === zone), ms = Math.min(...there.map(n => n.round_trip_ms ?? Infinity));
    const away = from && ms < Infinity ? `; ${ms < 1 ? 'under 1' : number(Math.round(ms))} ms from ${from} and back` : '';
    return [zone || 'no zone', there.map(n => n.name).join(', ') + away];
  });
}

function ruleLine(r, copies) {
  const where = r.zones ? ` in ${r.zones.join(', ')}` : '', led = r.leader_zones ? `, led from ${r.leader_zones.join(' or ')}` : '';
  return [`Rule ${r.name}`, `keys under ${r.prefix ?? atob(r.prefix_b64)} have ${count(r.copies || copies, 'copy', 'copies')}${where}${led}`];
}

/** describe returns a name and a text for each zone and each rule. */
export function describe({ nodes, rules, config, version }) {
  const zones = nodes.some(n => n.zone) ? zoneLines(nodes, version.node) : [];
  return [...zones, ...rules.map(r => ruleLine(r, config.replication_factor))];
}

/** drawZones fills root, which stays hidden in a cluster with neither zones nor rules. */
export function drawZones(root, seen) {
  const lines = describe(seen), text = JSON.stringify(lines);
  root.hidden = !lines.length;
  if (root.dataset.for === text) return;
  root.dataset.for = text;
  root.replaceChildren(...lines.map(([name, rest]) => h('li', {}, h('b', {}, name), ': ', rest)));
}
