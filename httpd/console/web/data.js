// Finding, reading and changing keys.
import { h, write, command } from './dom.js';
import { bytes, count, dump, span, visible } from './words.js';
import { Refused, Silent } from './api.js';
import { forEditor, forStore, isDocument } from './json.js';
import { linkTo, pathOf, placeOf } from './links.js';
const EDITABLE = 1 << 20; // bytes; browsers are slow with more in one field
const PAGE = 50; // keys and folders
const MS_PER_SHARD = 200; // between two readings of a list that nobody asked for: at most five reads per second
const pause = ms => new Promise(r => setTimeout(r, ms));
const when = etag => Number(BigInt(etag.replace(/\D/g, '')) >> 20n); // versions read like times: milliseconds above 20 bits
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** field returns a text field that holds exactly these bytes, or null: what is no text, or has line ends that the field would change, is never saved from here. */
function field(raw) {
  if (raw.length > EDITABLE) return null;
  let value;
  try { value = utf8.decode(raw); } catch { return null; }
  if (/[\0-\x08\x0e-\x1f]/.test(value)) return null;
  const shown = forEditor(value), lines = shown.split('\n').reduce((n, line) => n + Math.max(1, Math.ceil(line.length / 60)), 1);
  const area = h('textarea', { id: 'value', rows: Math.min(26, Math.max(6, lines)), spellcheck: 'false' });
  area.value = shown; area.stored = value;
  return area.value === shown ? area : null;
}

export class Data {
  constructor(root, api, found, place) {
    Object.assign(this, { root, api, found, place, prefix: '', listed: null, cursors: [], next: '', key: null, asked: 0, live: false, roots: [''], started: false });
    this.input = h('input', { id: 'find', type: 'search', placeholder: 'A key, or how it begins', autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', 'aria-controls': 'keys', oninput: () => this.typed() });
    this.input.addEventListener('keydown', e => { if (e.key === 'Enter') { e.preventDefault(); clearTimeout(this.wait); this.openKey(this.input.value); } });
    this.list = h('div', { id: 'keys', class: 'keys-list' });
    root.append(h('header', { class: 'head' }, h('h2', { id: 'data-h' }, 'Find a key'),
      this.again = h('button', { type: 'button', class: 'quiet', onclick: () => this.browse(this.prefix) }, 'Refresh')),
      h('label', { class: 'find' }, h('span', { class: 'sr' }, 'A key, or the beginning of one'), this.input, h('kbd', { 'aria-hidden': 'true' }, '/')), this.list);
    addEventListener('keydown', e => {
      if (e.key === '/' && !/^(INPUT|TEXTAREA)$/.test(document.activeElement.tagName)) { e.preventDefault(); this.input.focus(); this.input.select(); }
      if (e.key === 'Escape' && root.contains(document.activeElement) && this.key != null) { this.browse(this.prefix); this.input.focus(); }
    });
    addEventListener('hashchange', () => { if (this.started && (placeOf(location.hash) || !location.hash)) this.visit(); });
  }

  /** start shows what the address names, or else the keys that the token allows. */
  start(roots) {
    this.roots = roots; this.started = true;
    return this.visit();
  }

  async visit() {
    const named = placeOf(location.hash), place = named || { prefix: this.roots.length === 1 ? this.roots[0] : '' };
    clearTimeout(this.wait);
    if ('key' in place) await this.openKey(place.key);
    else { this.input.value = visible(place.prefix) === place.prefix ? place.prefix : ''; await this.browse(place.prefix); }
    if (!named) return;
    this.root.scrollIntoView({ block: 'nearest' });
    if (document.activeElement !== this.input) this.list.querySelector('button, a')?.focus({ preventScroll: true });
  }

  /** locate makes the address a link to what is shown. Only opening or leaving a key is a step for the browser's Back. */
  locate(place) {
    const was = placeOf(location.hash) || { prefix: '' }, link = linkTo(place);
    if (link === linkTo(was)) return;
    history['key' in place || 'key' in was ? 'pushState' : 'replaceState'](null, '', place.prefix === '' ? location.pathname + location.search : link);
  }

  /**
   * counted takes the number of keys in the cluster, and reads the list again if that has changed. A watch of the list's
   * range would make every write cost a log entry in each of its shards.
   */
  counted(keys) {
    this.keys = keys;
    const l = this.listing;
    if (l?.turn === this.asked && l.keys !== keys && Date.now() >= l.rests) this.browse(this.prefix, true);
  }

  typed() { clearTimeout(this.wait); this.wait = setTimeout(() => this.browse(this.input.value), 150); }
  hint(text) { this.list.replaceChildren(h('p', { class: 'hint' }, text)); }

  /** show replaces the list if it has changed. The same button keeps the focus. */
  show(...parts) {
    const next = this.list.cloneNode(false), had = this.list.contains(document.activeElement) && document.activeElement.textContent;
    next.append(...parts);
    if (next.isEqualNode(this.list)) return;
    this.list.replaceChildren(...next.childNodes);
    if (had) [...this.list.querySelectorAll('button, a')].find(b => b.textContent === had)?.focus();
  }

  /**
   * watch calls changed at the next change of a range above a version, unless another question was asked before. It asks
   * for one answer after another instead of a stream, so it carries the token and goes on at another node like all requests.
   */
  async watch(range, since, changed) {
    let begun = false;
    for (const turn = this.asked; turn === this.asked;) {
      if (document.hidden) { await pause(500); continue; }
      let events;
      try {
        const q = new URLSearchParams({ ...range, keys_only: 'true', wait: '2s', since });
        const res = await this.api.ask('/v1/watch?' + q), was = this.cluster;
        ({ events, version: since } = await res.json());
        this.cluster = res.headers.get('Quorate-Cluster') || was;
        if (was && this.cluster !== was) events = [null]; // another cluster answers at this address
        begun = true;
      } catch (e) {
        if (e.status === 410) { // a key may be older than the changes that are kept; later, some were missed
          since = e.problem.version;
          events = begun ? [null] : [];
        } else if (e instanceof Refused && !e.problem.retryable) return; // the token may not read all of the range
        else { await pause(2000); continue; }
      }
      if (turn !== this.asked || !events.length) continue;
      await pause(250); // a busy range is read four times a second
      if (turn === this.asked) return changed();
    }
  }

  /** browse lists keys. It is patient if the list is there already, and only follows a change. */
  async browse(prefix, patient = false) {
    const turn = ++this.asked; // an answer that a later question has overtaken is dropped
    this.prefix = prefix; this.key = null; this.found(null);
    if (prefix !== this.listed) { this.listed = prefix; this.cursors = []; }
    this.locate({ prefix }); this.again.hidden = false;
    const keys = this.keys, roots = this.roots.filter(root => root.startsWith(prefix));
    let page = { items: [], common_prefixes: roots }, shards = 0;
    try {
      if (!roots.length || this.roots.some(root => prefix.startsWith(root))) {
        const query = new URLSearchParams({ prefix, keys_only: 'true', delimiter: '/', limit: PAGE, ...(this.cursors.length && { cursor: this.cursors.at(-1) }) });
        const res = await this.api.ask('/v1/kv?' + query, { patient });
        page = await res.json();
        shards = res.headers.get('Quorate-Shard')?.split(',').length ?? 1000; // the header is left out if it would be too long
      }
    } catch (e) {
      if (turn !== this.asked) return;
      this.listed = null;
      return this.hint(e instanceof Refused && e.status === 403 ? 'Your token may not list all of these keys. Type a key, or more of its beginning.' : 'The list cannot be read now.');
    }
    if (turn !== this.asked) return;
    this.next = page.next;
    this.listing = { turn, keys, rests: Date.now() + shards * MS_PER_SHARD };
    const items = page.items, folders = page.common_prefixes || [], binary = items.filter(k => k.key == null).length + (page.common_prefixes_b64?.length || 0);
    const up = prefix.replace(/[^/]*\/?$/, ''), rows = [];
    if (prefix.endsWith('/')) rows.push(h('li', {}, h('button', { type: 'button', class: 'up', onclick: () => this.go(up) }, '← ', up || 'All keys')));
    for (const f of folders) rows.push(h('li', {}, h('button', { type: 'button', class: 'folder', onclick: () => this.go(f) }, f)));
    for (const k of items) if (k.key != null) rows.push(h('li', {}, h('a', { href: linkTo({ key: k.key }) }, k.key)));
    if (!items.length && !folders.length && !binary && !page.next && !this.cursors.length) return this.show(prefix
      ? h('div', { class: 'hint' }, h('p', {}, 'No key begins like this.'), h('button', { type: 'button', class: 'quiet', onclick: () => this.openKey(prefix) }, `Create ${prefix}`))
      : h('div', { class: 'hint' }, h('p', {}, 'Nothing is stored yet. Write your first key:'), command(`curl -X PUT -d hello ${this.api.homes[0]}/v1/kv/first`), h('p', {}, 'Or type a name above and press Enter.')));
    this.show(h('ul', {}, rows), binary ? h('p', { class: 'hint' }, `${count(binary, 'key')} here ${binary > 1 ? 'are' : 'is'} not text and cannot be opened on this page.`) : '',
      page.next || this.cursors.length ? h('nav', { class: 'pages', 'aria-label': 'Pages of keys' },
        this.cursors.length > 0 && h('button', { type: 'button', class: 'quiet', onclick: () => this.turn(this.cursors.slice(0, -1)) }, 'Previous page'),
        h('span', {}, `Page ${this.cursors.length + 1}`),
        page.next && h('button', { type: 'button', class: 'quiet', onclick: () => this.next && this.turn([...this.cursors, this.next]) }, 'Next page')) : '');
  }
  /** turn shows another page, given the cursors that lead to it. */
  turn(cursors) { this.cursors = cursors; this.next = ''; this.browse(this.prefix); }
  go(prefix) { this.input.value = prefix; this.browse(prefix).then(() => this.list.querySelector('button, a')?.focus()); }

  async openKey(key) {
    if (!key) return;
    const turn = ++this.asked;
    this.input.value = visible(key) === key ? key : ''; // a field would obey direction marks
    this.locate({ key });
    let res, raw;
    try { res = await this.api.ask(pathOf(key)); raw = new Uint8Array(await res.arrayBuffer()); } catch (e) {
      if (turn === this.asked) e.status === 404 ? this.edit(key, undefined, null, e.problem.shard) : this.hint(e.message);
      return;
    }
    if (turn === this.asked) this.edit(key, raw, res.headers);
  }

  /** follow keeps the nodes of the open key true while they change. */
  follow() {
    if (this.key == null) return;
    const now = h('dd', {}, ...this.place(this.by));
    if (now.textContent !== this.where.textContent) this.where.replaceChildren(...now.childNodes);
    if (this.age) write(this.age, ` ${span(this.api.now() - this.written)} old`);
    if (this.expires) write(this.left, this.expires > this.api.now() ? 'in ' + span(this.expires - this.api.now()) : 'expired');
  }

  /** change sends a write of the open key and says why it was not done. */
  async change(method, query, body, headers) {
    this.asked++; // this change is no news
    const key = this.key, say = this.list.querySelector('.say-edit');
    try { return await this.api.ask(pathOf(key, query), { method, body, headers }); } catch (e) {
      if (e instanceof Silent || e.problem?.outcome === 'unknown') write(say, 'No answer came in time. The change may or may not be made: open the key again to see.');
      else if (e.status !== 412) write(say, `Nothing was changed: ${e.message}`);
      else say.replaceChildren('Somebody changed this key after you opened it. Nothing was overwritten. ', h('button', { type: 'button', class: 'quiet', onclick: () => this.openKey(key) }, 'Show what is there now'));
    }
  }

  async save(area, headers) {
    const etag = headers?.get('ETag'), left = Math.round(this.expires - this.api.now());
    if (this.expires && left <= 0) return write(this.list.querySelector('.say-edit'), 'The key has expired. Open it again to create it anew.');
    if (isDocument(area.stored) && !isDocument(area.value) && area.warned !== area.value) {
      area.warned = area.value;
      return write(this.list.querySelector('.say-edit'), 'Not saved: this is no longer a JSON object or array. Press Save again to store it anyway.');
    }
    const conditions = etag ? { 'If-Match': etag, 'Content-Type': headers.get('Content-Type') } : { 'If-None-Match': '*' };
    const lease = headers?.get('Quorate-Lease'); // a put without it would detach the key
    if (!await this.change('PUT', lease ? { lease } : this.expires ? { ttl: `${left}ms` } : {}, forStore(area.value, area.stored), conditions)) return;
    await this.openKey(this.key);
    const say = this.list.querySelector('.say-edit');
    if (say) write(say, 'Saved, on more than half of its machines.');
  }

  /** edit shows a key, or the form that creates it if there are no headers. */
  edit(key, raw = new Uint8Array(), headers = null, shard = Number(headers?.get('Quorate-Shard'))) {
    const etag = headers?.get('ETag'), area = field(raw);
    this.key = key; this.prefix = key.replace(/[^/]*$/, ''); this.by = headers?.get('Quorate-Served-By');
    this.expires = Date.parse(headers?.get('Quorate-Expires')) || 0;
    this.again.hidden = true;
    this.where = h('dd'); this.left = h('dd'); this.age = null; this.written = etag && when(etag);
    const fact = (name, dd) => h('div', {}, h('dt', {}, name), dd);
    const remove = h('button', { type: 'button', class: 'quiet', onclick: async () => {
      if (!remove.dataset.sure) { remove.dataset.sure = 1; write(remove, 'Delete for good?'); } else if (await this.change('DELETE', {}, undefined, { 'If-Match': etag })) this.go(this.prefix);
    } }, 'Delete');
    this.list.replaceChildren(h('form', { class: 'edit', onsubmit: e => { e.preventDefault(); if (area) this.save(area, headers); } },
      h('button', { type: 'button', class: 'up', onclick: () => this.go(this.prefix) }, '← ', this.prefix || 'All keys'),
      area ? h('label', { for: 'value' }, key) : h('b', { class: 'mono' }, key),
      area || h('pre', { tabindex: '0', 'aria-label': 'The first bytes of the value' }, dump(raw.subarray(0, 128))),
      area && area.value !== area.stored && h('p', { class: 'note' }, 'Indented for reading. It is stored on one line, also after you save.'),
      area && visible(area.value) !== area.value && h('div', { class: 'hint marks' }, 'The field does not show some characters. With them, the stored value is:', h('pre', { tabindex: '0' }, area.value)),
      !area && h('p', { class: 'hint' }, raw.length > EDITABLE ? `${bytes(raw.length)} are too much to edit here.` : `${count(raw.length, 'byte')} that this page cannot edit without changing them.`),
      h('dl', {}, fact('Lives on', this.where), this.expires ? fact('Expires', this.left) : null,
        etag && fact('Version', h('dd', { class: 'mono', title: 'The ETag. Saving works only while the key has this version.' }, etag.replaceAll('"', ''), this.age = h('span')))),
      h('div', { class: 'bar' }, area && h('button', { type: 'submit', class: 'main' }, etag ? 'Save' : 'Create'), etag && remove, h('a', { class: 'quiet', href: linkTo({ key }) }, 'Link')), h('p', { class: 'say-edit', role: 'status' })));
    this.found(key, shard);
    this.follow();
    if (etag && this.live) this.watch({ start: key, end: key + '\0' }, etag.replace(/\D/g, ''), () => this.outdated(key));
  }

  /** outdated tells that another client has changed the open key. The field stays as it is, for somebody may be typing. */
  outdated(key) {
    this.list.querySelector('.say-edit').replaceChildren('Another client has changed this key. ', h('button', { type: 'button', class: 'quiet', onclick: () => this.openKey(key) }, 'Show what is there now'));
  }
}
