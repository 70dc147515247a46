// Indents JSON, and undoes that. Only white space changes, so large numbers, escapes and the order of
// members stay as they are. All functions are pure.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/g;
const DEPTH_MAX = 32; // the indentation of deeper documents would outgrow them

/**
 * isDocument reports whether a text is a JSON object or array.
 * @param {string} text
 * @returns {boolean}
 */
export function isDocument(text) {
  try {
    return /^\s*[{[]/.test(text) && Boolean(JSON.parse(text));
  } catch {
    return false;
  }
}

/** @type {(text: string) => string[]} */
const tokens = text => (text.match(TOKEN) || []).map(token => token[0] === '"' ? token : token.replace(/\s/g, ''));

/**
 * forEditor returns a stored value as the editor shows it: indented, if it is a document on one line.
 * @param {string} stored
 * @returns {string}
 */
export function forEditor(stored) {
  if (stored.trimEnd().includes('\n') || !isDocument(stored)) return stored;
  let out = '', depth = 0;
  const line = () => '\n' + '  '.repeat(depth);
  for (const token of tokens(stored)) {
    if (token === '{' || token === '[') {
      if (++depth > DEPTH_MAX) return stored;
      out += token + line();
    } else if (token === '}' || token === ']') {
      depth--;
      out += line() + token;
    } else {
      out += token + (token === ',' ? line() : token === ':' ? ' ' : '');
    }
  }
  return out;
}

/**
 * forStore returns what to save for the text in the editor. A value that forEditor has indented goes
 * back on one line, and keeps its bytes if it was not edited.
 * @param {string} edited
 * @param {string} stored
 * @returns {string}
 */
export function forStore(edited, stored) {
  const shown = forEditor(stored);
  if (edited === shown) return stored;
  if (shown === stored || !isDocument(edited)) return edited;
  return tokens(edited).join('') + stored.slice(stored.trimEnd().length);
}
