// Addresses of keys. A link has the key in its fragment, which browsers send to no server or proxy.
// All functions are pure.

/** @typedef {{key: string} | {prefix: string}} Place */

/**
 * linkTo returns the fragment that opens a key, or lists a prefix.
 * @param {Place} place
 * @returns {string}
 */
export function linkTo(place) {
  const [name, value] = 'key' in place ? ['key', place.key] : ['prefix', place.prefix];
  return `#${name}=${encodeURIComponent(value).replaceAll('%2F', '/')}`;
}

/**
 * placeOf reverses linkTo. It returns null for any other fragment.
 * @param {string} fragment
 * @returns {Place | null}
 */
export function placeOf(fragment) {
  const [, name, value] = /^#(key|prefix)=(.*)$/s.exec(fragment) || [];
  if (!name) return null;
  try {
    return name === 'key' && value ? { key: decodeURIComponent(value) } : { prefix: decodeURIComponent(value) };
  } catch {
    return null;
  }
}

/**
 * pathOf returns the path of a key in the API. Browsers would resolve the keys "." and ".." as paths,
 * even if they are escaped.
 * @param {string} key
 * @param {Record<string, string>} [parameters]
 * @returns {string}
 */
export function pathOf(key, parameters = {}) {
  const dots = key === '.' || key === '..';
  const query = String(new URLSearchParams(dots ? { ...parameters, enc: 'base64url' } : parameters));
  return '/v1/kv/' + (dots ? btoa(key).replace(/=+$/, '') : encodeURIComponent(key)) + (query && '?' + query);
}

/**
 * rootsOf returns the shortest prefixes that a token's grants allow. Prefixes that are not text are left out.
 * @param {{prefix?: string, prefix_b64?: string, deny?: boolean}[]} grants
 * @returns {string[]}
 */
export function rootsOf(grants) {
  const allowed = [...new Set(grants.filter(g => !g.deny && !g.prefix_b64).map(g => g.prefix || ''))].sort();
  return allowed.filter(prefix => !allowed.some(other => other !== prefix && prefix.startsWith(other)));
}
