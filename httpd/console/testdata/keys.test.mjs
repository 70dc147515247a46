// Links to keys, and the editor's JSON. TestWords runs this file beside a copy of the console.
import assert from 'node:assert';
import { forEditor, forStore } from './json.js';
import { linkTo, pathOf, placeOf, rootsOf } from './links.js';

for (const place of [{ key: 'a b/+%2F#&=ü\n' }, { key: '..' }, { prefix: 'user/' }, { prefix: '' }]) assert.deepEqual(placeOf(linkTo(place)), place);
assert.equal(linkTo({ key: 'user/ada' }), '#key=user/ada');
for (const other of ['', '#board', '#key=%ff']) assert.equal(placeOf(other), null);
assert.deepEqual([pathOf('.'), pathOf('..', { ttl: '1ms' }), pathOf('../a')], ['/v1/kv/Lg?enc=base64url', '/v1/kv/Li4?ttl=1ms&enc=base64url', '/v1/kv/..%2Fa']);
assert.deepEqual(rootsOf([{ prefix: 'b/' }, { prefix: 'a/x' }, { prefix: 'a/' }, { prefix: 'c/', deny: true }, { prefix_b64: '/w==' }]), ['a/', 'b/']);

const stored = '{"n": 1.50e400, "s": "a\\"{, }\\\\", "n": [ ], "o": {"p": [1, null]}}\n';
const shown = '{\n  "n": 1.50e400,\n  "s": "a\\"{, }\\\\",\n  "n": [],\n  "o": {\n    "p": [\n      1,\n      null\n    ]\n  }\n}';
assert.equal(forEditor(stored), shown);
assert.equal(forStore(shown, stored), stored);
assert.equal(forStore(shown.replace('null', '2'), stored), '{"n":1.50e400,"s":"a\\"{, }\\\\","n":[],"o":{"p":[1,2]}}\n');
assert.equal(forStore('{ broken', stored), '{ broken');
for (const kept of ['hello', '42', '{broken}', '{\n\t"a": 1}', '['.repeat(40) + ']'.repeat(40)]) {
  assert.equal(forEditor(kept), kept);
  assert.equal(forStore('{ "a": 2 }', kept), '{ "a": 2 }');
}
