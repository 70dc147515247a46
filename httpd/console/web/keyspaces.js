// The keyspaces, each with its revision, its use of the quota and its leases.
import { h } from './dom.js';
import { bytes, count, number } from './words.js';

const SHOWN = 12; // each costs a read of its shard

/** describe returns what the page says about a keyspace after its name. */
function describe(k) {
  const u = k.usage, stage = k.stage === 'open' ? '' : `${k.stage}; `;
  const figures = u ? `revision ${number(u.revision)}, ${bytes(u.bytes)} of ${bytes(k.quota_bytes)} used, ${count(u.leases, 'lease')}` : `quota ${bytes(k.quota_bytes)}`;
  return `${stage}keys under ${k.prefix ?? atob(k.prefix_b64)}; ${figures}`;
}

export class Keyspaces {
  constructor(root, api) { Object.assign(this, { root, api, asking: false }); }

  /** refresh reads the keyspaces and draws them. If that fails, the list stays as it is. */
  async refresh() {
    if (this.asking) return;
    this.asking = true;
    try {
      const { keyspaces } = await this.api.json('/v1/keyspaces');
      const shown = await Promise.all(keyspaces.slice(0, SHOWN).map(k => this.api.json('/v1/keyspaces/' + encodeURIComponent(k.name)).catch(() => k)));
      this.draw(shown, keyspaces.length - shown.length);
    } catch { /* the headline reports a cluster that does not respond */ }
    this.asking = false;
  }

  draw(keyspaces, more) {
    const next = this.root.cloneNode(false);
    next.append(...keyspaces.map(k => h('li', {}, h('b', {}, `Keyspace ${k.name}`), ': ', describe(k))));
    if (more) next.append(h('li', {}, `${number(more)} more are listed by `, h('code', {}, 'quorate keyspaces')));
    if (!next.isEqualNode(this.root)) this.root.replaceChildren(...next.childNodes);
    this.root.hidden = !keyspaces.length;
  }
}
