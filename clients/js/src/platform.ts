// What only Node.js can do.

export const inBrowser = !("process" in globalThis);

/** The module's name is a variable, so that bundlers for browsers leave it alone. */
async function load<T>(name: string): Promise<T> {
  return (await import(/* webpackIgnore: true */ /* @vite-ignore */ name) as { default: T }).default;
}

export async function readFile(path: string): Promise<string> {
  const fs = await load<{ readFile(path: string, encoding: string): Promise<string> }>("node:fs/promises");
  return fs.readFile(path, "utf8");
}

/** Returns the URL with each address of its host, if that has several. */
export async function addressesOf(url: string): Promise<string[]> {
  const { protocol, hostname, port } = new URL(url);
  if (/^(localhost|[\d.]+|\[.*\])$/.test(hostname)) return [];
  const dns = await load<{ lookup(host: string, options: { all: true }): Promise<{ address: string }[]> }>("node:dns/promises");
  const found = await dns.lookup(hostname, { all: true });
  const hosts = new Set(found.map(({ address }) => (address.includes(":") ? `[${address}]` : address)));
  return hosts.size > 1 ? Array.from(hosts, host => new URL(`${protocol}//${host}:${port}`).origin) : [];
}
