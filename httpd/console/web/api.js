// How the page talks to the cluster. It knows the addresses of all nodes and continues
// with the next one when the node that it uses stops answering.
export class Refused extends Error { constructor(status, problem) { super(problem.detail || problem.title || 'status ' + status); Object.assign(this, { status, problem }); } }
export class Silent extends Error {}

const STORED = 'quorate-token', PATIENCE = 20_000; // milliseconds

export class API {
  /** send is fetch(), or the recording that stands in for it. */
  constructor(send, home) { this.send = send; this.homes = [home]; this.token = sessionStorage.getItem(STORED) || ''; this.skew = null; }

  /** know takes the addresses from GET /v1/nodes, those of living nodes first. */
  know(nodes) {
    const here = this.homes[0], scheme = new URL(here).protocol + '//';
    const rest = nodes.filter(n => n.http_address).sort((a, b) => b.alive - a.alive).map(n => scheme + (n.console_address || n.http_address));
    this.homes = [here, ...rest.filter(a => a !== here)];
  }

  /** identify sets the token. It lives as long as the tab and travels in a header only. */
  identify(token) { this.token = token; sessionStorage.setItem(STORED, token); }

  /** now returns the cluster's time. */
  now() { return Date.now() + (this.skew || 0); }

  /** hear learns the time from an answer. Date holds whole seconds, cut off: the answer that is furthest ahead is the closest. */
  hear(res) {
    const recorded = Number(res.headers.get('Quorate-Recorded-Now')), skew = (recorded || Date.parse(res.headers.get('Date'))) - Date.now();
    if (skew) this.skew = recorded || this.skew == null ? skew : Math.max(skew, this.skew - 5);
  }

  /** ask sends a request to one node after another. Writes, and what is patient, try them all again for a while. */
  async ask(path, { patient, ...options } = {}) {
    const headers = { ...options.headers }, end = Date.now() + (options.method || patient ? PATIENCE : 0);
    if (this.token) headers.Authorization = 'Bearer ' + this.token;
    // A write without an answer is sent to the next node with the same key, so it is never applied twice.
    if (options.method) headers['Idempotency-Key'] = Array.from(crypto.getRandomValues(new Uint8Array(12)), b => b.toString(16).padStart(2, '0')).join('');
    for (let refused = null, unsure = false; ; await new Promise(r => setTimeout(r, 100))) {
      for (const home of [...this.homes]) { // a copy: several requests look for a living node at once
        let res;
        try { res = await this.send(home + path, { ...options, headers, signal: AbortSignal.timeout(4000), credentials: 'omit', cache: 'no-store' }); }
        catch { unsure = true; continue; }
        this.hear(res);
        let problem = {};
        try { if (!res.ok) problem = await res.json(); } catch { /* no JSON: the status has to do */ }
        if (problem.retryable) { refused = new Refused(res.status, problem); unsure ||= problem.outcome === 'unknown'; continue; }
        if (home !== this.homes[0]) this.homes = [home, ...this.homes.filter(a => a !== home)];
        if (res.ok) return res;
        throw new Refused(res.status, problem);
      }
      if (Date.now() < end) continue;
      throw refused && !(options.method && unsure) ? refused : new Silent('no machine answers');
    }
  }
  async json(path) { return (await this.ask(path)).json().catch(() => { throw new Silent('the response broke off'); }); }
}
