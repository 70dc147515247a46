package httpd

import (
	"bytes"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"hash"
	"strings"
)

// digestAlgorithms has the checksums that a request may state, by their names in RFC 9530. They
// detect damage on the way, so weak ones serve as well.
var digestAlgorithms = map[string]func() hash.Hash{
	"md5": md5.New, "sha": sha1.New, "sha-256": sha256.New, "sha-512": sha512.New,
}

// checkDigests returns an error unless the body matches every checksum that the request states:
// Content-MD5 (RFC 1864), Content-Digest and Repr-Digest (RFC 9530), and Digest (RFC 3230). The last
// three cover the same bytes, because bodies are whole and have no content coding.
func (x *exchange) checkDigests(body []byte) error {
	sums := bodySums{body: body}
	for _, sum := range x.r.Header["Content-Md5"] {
		if err := sums.check("Content-MD5", "md5", sum); err != nil {
			return err
		}
	}
	for _, name := range [...]string{"Content-Digest", "Repr-Digest", "Digest"} {
		if lines := x.r.Header[name]; len(lines) > 0 {
			if err := sums.checkList(name, strings.Join(lines, ",")); err != nil {
				return err
			}
		}
	}
	return nil
}

// bodySums computes each checksum of a body once, however often a request repeats it.
type bodySums struct {
	body  []byte
	known map[string][]byte // by algorithm
}

// checkList checks a list such as `sha-256=:BASE64:, md5=:BASE64:`. It skips unknown algorithms if the
// list also has a known one.
func (s *bodySums) checkList(header, list string) error {
	checked := false
	for member := range strings.SplitSeq(list, ",") {
		member, _, _ = strings.Cut(member, ";")
		algorithm, sum, _ := strings.Cut(strings.TrimSpace(member), "=")
		if algorithm = strings.ToLower(algorithm); digestAlgorithms[algorithm] == nil {
			continue
		}
		if err := s.check(header, algorithm, strings.Trim(sum, ":")); err != nil {
			return err
		}
		checked = true
	}
	if !checked {
		return invalid(header + ": want a checksum by sha-256, sha-512, sha or md5, like sha-256=:BASE64:")
	}
	return nil
}

func (s *bodySums) check(header, algorithm, stated string) error {
	if s.known[algorithm] == nil {
		if s.known == nil {
			s.known = map[string][]byte{}
		}
		h := digestAlgorithms[algorithm]()
		h.Write(s.body) // never fails
		s.known[algorithm] = h.Sum(nil)
	}
	sum := s.known[algorithm]
	switch want, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(stated, "=")); {
	case err != nil || len(want) != len(sum):
		return invalid(header + ": want the " + algorithm + " checksum of the body in base64")
	case !bytes.Equal(want, sum):
		return invalid(header + " does not match the body, whose " + algorithm + " checksum is " +
			base64.StdEncoding.EncodeToString(sum) + ": send the request again")
	}
	return nil
}
