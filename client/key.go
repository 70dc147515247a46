package client

import (
	"encoding/base64"
	"strings"
)

// keyPathPlain marks the bytes of a key that need no escaping in a path: RFC 3986's unreserved
// characters and the slash.
var keyPathPlain = func() (plain [256]bool) {
	for _, c := range "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~/" {
		plain[c] = true
	}
	return plain
}()

const upperHex = "0123456789ABCDEF"

// keyTarget returns the path of a key with query parameters, given without a leading '?'. Keys
// that a proxy might normalise into other keys, and keys whose bytes would all be escaped, are
// encoded as base64url.
func keyTarget(key, query string) string {
	escapes := 0
	for i := range len(key) {
		if !keyPathPlain[key[i]] {
			escapes++
		}
	}
	const prefix = "/v1/kv/"
	var b []byte
	if needsQueryKey(key) || escapes > len(key)/2 {
		b = make([]byte, 0, len(prefix)+base64.RawURLEncoding.EncodedLen(len(key))+len("?enc=base64url&")+len(query))
		b = append(b, prefix...)
		b = base64.RawURLEncoding.AppendEncode(b, []byte(key))
		b = append(b, "?enc=base64url"...)
		if query != "" {
			b = append(b, '&')
			b = append(b, query...)
		}
		return string(b)
	}
	if escapes == 0 && query == "" {
		return prefix + key
	}
	b = make([]byte, 0, len(prefix)+len(key)+2*escapes+1+len(query))
	b = append(b, prefix...)
	b = appendEscaped(b, key)
	if query != "" {
		b = append(b, '?')
		b = append(b, query...)
	}
	return string(b)
}

// appendEscaped appends a text of any bytes, escaped for a path.
func appendEscaped(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; keyPathPlain[c] {
			b = append(b, c)
		} else {
			b = append(b, '%', upperHex[c>>4], upperHex[c&15])
		}
	}
	return b
}

// needsQueryKey reports whether a path with this key has segments that something on
// the way might remove: empty ones, "." and "..". The empty key is sent as it is
// and refused by the server.
func needsQueryKey(key string) bool {
	if key == "" {
		return false
	}
	if key[0] == '/' || key[len(key)-1] == '/' || strings.Contains(key, "//") {
		return true
	}
	if strings.IndexByte(key, '.') < 0 {
		return false
	}
	for s := range strings.SplitSeq(key, "/") {
		if s == "." || s == ".." {
			return true
		}
	}
	return false
}

// queryString collects parameters of a request.
type queryString struct{ b []byte }

// add appends a parameter with a text of any bytes.
func (q *queryString) add(name, value string) {
	if len(q.b) > 0 {
		q.b = append(q.b, '&')
	}
	q.b = append(q.b, name...)
	q.b = appendEscaped(append(q.b, '='), value)
}

func (q *queryString) String() string { return string(q.b) }
