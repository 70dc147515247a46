package client

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// The request and response bodies. Text that is valid UTF-8 is sent as it is, other bytes as
// base64 in the field with the suffix _b64; encoding/json encodes []byte that way.

// decimal is a 64-bit number that JSON carries as a string, or as a number
// where it is small. Versions above 1<<63 keep their bits.
type decimal int64

// UnmarshalJSON reads "12", 12 and null.
func (d *decimal) UnmarshalJSON(b []byte) error {
	s := strings.Trim(string(b), `"`)
	if s == "null" || s == "" {
		return nil
	}
	if n, err := strconv.ParseInt(s, 10, 64); err == nil {
		*d = decimal(n)
		return nil
	}
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		return fmt.Errorf("%q is not a number", s)
	}
	*d = decimal(n)
	return nil
}

// integer is a number that requests contain.
type integer int64

// UnmarshalJSON reads "12" and 12.
func (n *integer) UnmarshalJSON(b []byte) error {
	v, err := strconv.ParseInt(strings.Trim(string(b), `"`), 10, 64)
	if err != nil {
		return fmt.Errorf("%s: want a whole number of 64 bits", b)
	}
	*n = integer(v)
	return nil
}

// instant is a point in time in RFC 3339, or milliseconds since the Unix epoch.
type instant time.Time

// UnmarshalJSON reads either form and null.
func (t *instant) UnmarshalJSON(b []byte) error {
	s := strings.Trim(string(b), `"`)
	if s == "null" || s == "" {
		return nil
	}
	*t = instant(parseExpires(s))
	return nil
}

type wireItem struct {
	itemFields
	Version decimal `json:"version"`
}

type itemFields struct {
	Key         *string `json:"key"`
	KeyB64      []byte  `json:"key_b64"`
	Value       *string `json:"value"`
	ValueB64    []byte  `json:"value_b64"`
	ContentType string  `json:"content_type"`
	Expires     instant `json:"expires"`

	Revision       int64       `json:"revision"`
	CreateRevision int64       `json:"create_revision"`
	Writes         int64       `json:"writes"`
	Lease          decimal     `json:"lease"`
	LeaseTTL       kv.Duration `json:"lease_ttl"`
}

func (w *wireItem) item() Item { return w.itemFields.item(kv.Version(w.Version)) }

func (w *itemFields) item(v kv.Version) Item {
	return Item{
		Key:         api.Decode(w.Key, w.KeyB64),
		Value:       api.DecodeBytes(w.Value, w.ValueB64),
		Version:     v,
		ContentType: w.ContentType,
		Expires:     time.Time(w.Expires),

		Revision: w.Revision, CreateRevision: w.CreateRevision, Writes: w.Writes, Lease: int64(w.Lease), LeaseTTL: time.Duration(w.LeaseTTL),
	}
}

func itemsOf(in []wireItem) []Item {
	out := make([]Item, len(in))
	for i := range in {
		out[i] = in[i].item()
	}
	return out
}

// decodeBody reads a JSON answer. Fields that this release does not know are
// skipped: the server may be newer.
func decodeBody(resp *response, into any) error {
	if err := json.Unmarshal(resp.body, into); err != nil {
		return fmt.Errorf("unexpected answer: %w", err)
	}
	return nil
}

// undecodable returns the error for a successful answer whose body cannot be decoded.
func (c *Client) undecodable(req *request, resp *response, err error) *Error {
	e := &Error{Code: kv.CodeInternal, Outcome: kv.OutcomeApplied, Status: resp.status, Detail: err.Error(), Cause: err, Attempts: 1}
	if req.read {
		e.Outcome = kv.OutcomeNone
	}
	return e
}

// post makes a request with a JSON body.
func post(target string, read bool, body any) (request, error) {
	b, err := json.Marshal(body)
	if err != nil {
		return request{}, fmt.Errorf("client: encode the body of %s: %w", target, err)
	}
	return request{method: http.MethodPost, target: target, body: b, read: read, contentType: "application/json"}, nil
}
