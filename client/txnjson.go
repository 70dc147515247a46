package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// TxnJSON applies a transaction in the JSON form that POST /v1/txn takes. It sends the bytes as they
// are, so the server checks them. It also returns the kinds of the operations that ran, one for each
// result. An idempotencyKey of "" means one made for this call.
func (c *Client) TxnJSON(ctx context.Context, body []byte, idempotencyKey string) (TxnResult, []OpKind, error) {
	var outline struct{ Then, Else []struct{ Op OpKind } }
	_ = json.Unmarshal(body, &outline) // the server refuses a body that has no such outline
	var t Txn
	for _, op := range outline.Then {
		t.Then = append(t.Then, Op{Kind: op.Op})
	}
	for _, op := range outline.Else {
		t.Else = append(t.Else, Op{Kind: op.Op})
	}
	req := request{method: http.MethodPost, target: "/v1/txn", body: body, contentType: "application/json", idempotencyKey: idempotencyKey}
	res, err := c.txn(ctx, req, &t)
	if err != nil {
		return TxnResult{}, nil, err
	}
	ran := t.Then
	if !res.Succeeded {
		ran = t.Else
	}
	kinds := make([]OpKind, len(ran))
	for i := range ran {
		kinds[i] = ran[i].Kind
	}
	return res, kinds, nil
}

// ParseTxn reads a transaction in the JSON form that POST /v1/txn takes. It refuses JSON that a Txn
// would not repeat faithfully, such as an empty condition, a repeated field or a put without a value.
// To apply JSON as it is, use Client.TxnJSON.
func ParseTxn(data []byte) (Txn, error) {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	var w wireTxn
	if err := dec.Decode(&w); err != nil {
		return Txn{}, fmt.Errorf("transaction: %w", err)
	}
	if _, err := dec.Token(); err != io.EOF {
		return Txn{}, fmt.Errorf("transaction: more than one JSON value")
	}
	var t Txn
	for i, g := range w.If {
		guard, err := g.guard()
		if err != nil {
			return Txn{}, fmt.Errorf("transaction: if[%d]: %w", i, err)
		}
		t.If = append(t.If, guard)
	}
	var err error
	if t.Then, err = parseOps("then", w.Then); err != nil {
		return Txn{}, err
	}
	if t.Else, err = parseOps("else", w.Else); err != nil {
		return Txn{}, err
	}
	if err := t.repeats(data); err != nil {
		return Txn{}, fmt.Errorf("transaction: %w", err)
	}
	return t, nil
}

// repeats returns an error unless t is sent with the fields that data has. encoding/json alone
// would skip null, ignore case, keep the last of two fields, and replace bytes that are not UTF-8.
func (t *Txn) repeats(data []byte) error {
	if !utf8.Valid(data) || loneSurrogate(data) {
		return errors.New("not valid UTF-8: put other bytes in key_b64 or value_b64")
	}
	w, err := t.wire()
	if err != nil {
		return err
	}
	encoded, err := json.Marshal(w)
	if err != nil {
		return err
	}
	given, sent := map[string]bool{}, map[string]bool{}
	if err := listFields(json.NewDecoder(bytes.NewReader(data)), "", given); err != nil {
		return err
	}
	if err := listFields(json.NewDecoder(bytes.NewReader(encoded)), "", sent); err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(given)) {
		if given[path] && !sent[path] {
			return fmt.Errorf("%s is empty, or not allowed here", path)
		}
	}
	for _, path := range slices.Sorted(maps.Keys(sent)) {
		if sent[path] && !given[path] {
			return fmt.Errorf("%s is missing", path)
		}
	}
	return nil
}

// listFields adds the paths in the next JSON value to fields, such as then[0].key. A path is true
// if leaving it out would change the meaning. A field and its base64 form have the same path.
func listFields(dec *json.Decoder, path string, fields map[string]bool) error {
	token, err := dec.Token()
	if _, repeated := fields[path]; repeated {
		return fmt.Errorf("%s is given twice", path)
	}
	switch {
	case err != nil:
		return err
	case token == nil:
		return fmt.Errorf("%s is null", cmp.Or(path, "the document"))
	}
	_, nested := token.(json.Delim)
	optional := token == false && (strings.HasSuffix(path, ".if_absent") || strings.HasSuffix(path, ".keep_expiry")) ||
		token == "" && (strings.HasSuffix(path, ".content_type") || strings.HasSuffix(path, ".prefix") || strings.HasSuffix(path, ".start"))
	if fields[path] = !nested && !optional; !nested {
		return nil
	}
	for i := 0; dec.More(); i++ {
		inner := fmt.Sprintf("%s[%d]", path, i)
		if token == json.Delim('{') {
			name, err := dec.Token()
			if err != nil {
				return err
			}
			if text := fmt.Sprint(name); text != strings.ToLower(text) {
				return fmt.Errorf("unknown field %q", text)
			}
			inner = strings.TrimPrefix(path+"."+strings.TrimSuffix(fmt.Sprint(name), "_b64"), ".")
		}
		if err := listFields(dec, inner, fields); err != nil {
			return err
		}
	}
	_, err = dec.Token()
	return err
}

// escapePattern matches an escape in JSON. Its group is half of a UTF-16 pair without the other half.
var escapePattern = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f]..)|\\.`)

func loneSurrogate(data []byte) bool {
	return slices.ContainsFunc(escapePattern.FindAllSubmatch(data, -1), func(m [][]byte) bool { return m[1] != nil })
}

func (w *wireGuard) guard() (Guard, error) {
	g := Guard{
		Key: api.Decode(w.Key, w.KeyB64), Exists: w.Exists, Value: api.DecodeBytes(w.Value, w.ValueB64),
		AtLeast: (*int64)(w.AtLeast), AtMost: (*int64)(w.AtMost),
		Range: Range{Prefix: api.Decode(w.Prefix, w.PrefixB64), Start: api.Decode(w.Start, w.StartB64), End: api.Decode(w.End, w.EndB64)},
	}
	var err error
	if w.Version != "" {
		g.Version, err = kv.ParseVersion(w.Version)
	}
	if w.UnchangedSince != "" && err == nil {
		g.UnchangedSince, err = kv.ParseVersion(w.UnchangedSince)
	}
	return g, err
}

func parseOps(branch string, in []wireOp) ([]Op, error) {
	var out []Op
	for i, w := range in {
		op := Op{Kind: w.Op, Key: api.Decode(w.Key, w.KeyB64), Value: api.DecodeBytes(w.Value, w.ValueB64), ContentType: w.ContentType, IfAbsent: w.IfAbsent}
		op.KeepExpiry, op.Lease = w.KeepExpiry, int64(w.Lease)
		var err error
		if w.TTL != "" || w.Op == OpTouch { // a touch has to say so if the key is never to expire
			op.TTL, err = kv.ParseDuration(w.TTL)
		}
		if w.Delta != nil {
			op.Delta = int64(*w.Delta)
		}
		if err == nil && w.IfMatch != "" {
			op.IfMatch, err = kv.ParseVersion(w.IfMatch)
		}
		if err != nil {
			return nil, fmt.Errorf("transaction: %s[%d]: %w", branch, i, err)
		}
		out = append(out, op)
	}
	return out, nil
}
