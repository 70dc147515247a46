package client

import (
	"bytes"
	"encoding/base64"
	"strconv"
	"unicode/utf8"

	"github.com/quorate-db/quorate/kv"
)

// plainJSON reads items in the form in which nodes write them, without reflection. It gives up at
// anything else, such as an escape or an unknown member; then encoding/json reads the body.
type plainJSON struct {
	rest []byte
	bad  bool
}

// skip consumes s if it comes next.
func (p *plainJSON) skip(s string) bool {
	if p.bad || len(p.rest) < len(s) || string(p.rest[:len(s)]) != s {
		return false
	}
	p.rest = p.rest[len(s):]
	return true
}

func (p *plainJSON) want(s string) { p.bad = !p.skip(s) }

// text reads a string whose opening quote was consumed. The result is part of the body.
func (p *plainJSON) text() []byte {
	end := bytes.IndexByte(p.rest, '"')
	if end < 0 || bytes.IndexByte(p.rest[:end], '\\') >= 0 || !utf8.Valid(p.rest[:end]) {
		p.bad = true
		return nil
	}
	text := p.rest[:end]
	p.rest = p.rest[end+1:]
	return text
}

func (p *plainJSON) base64() []byte {
	b, err := base64.StdEncoding.AppendDecode([]byte{}, p.text())
	p.bad = p.bad || err != nil
	return b
}

func (p *plainJSON) version() kv.Version {
	n, err := strconv.ParseUint(string(p.text()), 10, 64)
	p.bad = p.bad || err != nil
	return kv.Version(n)
}

// item reads the members of an item and the brace after them.
func (p *plainJSON) item() (it Item) {
	if p.skip(`"key_b64":"`) {
		it.Key = string(p.base64())
	} else {
		p.want(`"key":"`)
		it.Key = string(p.text())
	}
	if p.skip(`,"value":"`) {
		it.Value = bytes.Clone(p.text()) // so that one item does not keep the whole body alive
	} else if p.skip(`,"value_b64":"`) {
		it.Value = p.base64()
	}
	if p.skip(`,"version":"`) {
		it.Version = p.version()
	}
	if p.skip(`,"content_type":"`) {
		it.ContentType = string(p.text())
	}
	if p.skip(`,"expires":"`) {
		it.Expires = parseExpires(string(p.text()))
	}
	p.want("}")
	return it
}

// plainPage reads a page without common prefixes, and reports whether it could.
func plainPage(body []byte) (Page, bool) {
	p := plainJSON{rest: body}
	page := Page{Items: make([]Item, 0, min(len(body)/128, 256)), CommonPrefixes: []string{}}
	for p.want(`{"items":[`); p.skip("{"); p.skip(",") {
		page.Items = append(page.Items, p.item())
	}
	p.want(`],"common_prefixes":[]`)
	if p.skip(`,"next":"`) {
		page.Next = string(p.text())
	}
	if p.skip(`,"at":"`) {
		page.At = p.version()
	}
	p.want("}")
	return page, !p.bad && len(bytes.TrimSpace(p.rest)) == 0
}
