package httpd

import (
	"encoding/json"
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// exampleDocument is what the examples in the OpenAPI document hang on.
type exampleDocument struct {
	Paths      map[string]map[string]json.RawMessage `json:"paths"`
	Components struct {
		Parameters map[string]exampleParameter `json:"parameters"`
	} `json:"components"`
}

type exampleParameter struct {
	Ref      string `json:"$ref"`
	Name     string `json:"name"`
	In       string `json:"in"`
	Required bool   `json:"required"`
	Example  any    `json:"example"`
}

type exampleContent map[string]struct {
	Example json.RawMessage `json:"example"`
}

type exampleOperation struct {
	Parameters  []exampleParameter `json:"parameters"`
	RequestBody struct {
		Content exampleContent `json:"content"`
	} `json:"requestBody"`
	Responses map[string]struct {
		Content exampleContent `json:"content"`
	} `json:"responses"`
}

// TestExamples sends every example of a request, with the required parameters alone and
// with each of the others, and holds the answers to the examples of responses.
func TestExamples(t *testing.T) {
	var d exampleDocument
	if err := json.Unmarshal(openAPIDocument(), &d); err != nil {
		t.Fatal(err)
	}
	for path, item := range d.Paths {
		var shared []exampleParameter
		_ = json.Unmarshal(item["parameters"], &shared)
		for method, text := range item {
			if method == "parameters" || method == "head" || path == "/openapi.json" {
				continue
			}
			var op exampleOperation
			if err := json.Unmarshal(text, &op); err != nil {
				t.Fatal(err)
			}
			var params []exampleParameter
			for _, p := range append(slices.Clone(shared), op.Parameters...) {
				if name, ok := strings.CutPrefix(p.Ref, "#/components/parameters/"); ok {
					p = d.Components.Parameters[name]
				}
				params = append(params, p)
			}
			if runExample(t, path, method, params, op, -1) {
				for i, p := range params {
					if !p.Required && p.Example != nil {
						runExample(t, path, method, params, op, i)
					}
				}
			}
		}
	}
}

// runExample sends one request with the optional parameter at index also, -1 for none.
func runExample(t *testing.T, path, method string, params []exampleParameter, op exampleOperation, also int) bool {
	g := newExampleRig(t)
	query, headers := url.Values{}, []string{"Authorization", "Bearer " + g.bearer["admin"]}
	target, name := path, method+" "+path
	for i, p := range params {
		value := fmt.Sprint(p.Example)
		switch {
		case !p.Required && i != also:
			continue
		case p.Example == nil:
			t.Errorf("%s: the parameter %s is required and has no example", name, p.Name)
			return false
		case p.In == "path":
			target = strings.Replace(target, "{"+p.Name+"}", value, 1)
		case p.In == "header":
			headers = append(headers, p.Name, value)
		default:
			query.Set(p.Name, value)
		}
		if i == also {
			name += " with " + p.Name
		}
	}
	switch method + " " + path {
	case "delete /v1/kv":
		query.Set("prefix", "gre") // without a range nothing is deleted
	case "post /v1/kv/{key}":
		target = keyPrefix + "visits" // must be a number
		query.Set("delta", "1")
	}
	if len(query) > 0 {
		target += "?" + query.Encode()
	}
	body := ""
	for contentType, c := range op.RequestBody.Content {
		if c.Example != nil {
			body = string(c.Example)
			if contentType != "*/*" {
				headers = append(headers, "Content-Type", contentType)
			}
		}
	}
	if len(op.RequestBody.Content) > 0 && body == "" {
		t.Errorf("%s: no example of the body", name)
	}
	a := g.do(strings.ToUpper(method), target, body, headers...)
	if a.status >= 300 && a.status != 304 {
		t.Errorf("%s: %s %s: %d %s", name, target, body, a.status, a.body)
		return false
	}
	documented, isJSON := op.Responses[fmt.Sprint(a.status)].Content["application/json"]
	if also >= 0 || !isJSON || a.header.Get("Content-Type") == "application/x-ndjson" {
		return true
	}
	var got, want any
	_ = json.Unmarshal([]byte(a.body), &got)
	if err := json.Unmarshal(documented.Example, &want); err != nil || !covers(got, want) {
		t.Errorf("%s: the response has the example\n%s\nand is\n%s", name, documented.Example, a.body)
	}
	return true
}

// newExampleRig returns a rig with what the examples speak of.
func newExampleRig(t *testing.T) *guardedRig {
	g := newGuardedRig(t, func(o *Options) {
		o.Gateway = gateway.New(gateway.Options{Data: o.Data, Access: o.Access, Now: o.Now, Load: newLoad()})
	})
	for k, v := range map[string]string{"greeting": "hello", "visits": "41", "user/0": "nobody", "infra/state": `{"version":4,"serial":1}`} {
		g.data.items[k] = &kvpb.Item{Key: []byte(k), Value: []byte(v), Version: 17}
	}
	_, _ = g.access.CreateToken(t.Context(), kv.TokenOrder{ID: "5f0c1e0a9b3d7742", Name: "old", Grants: grants("reader")})
	return g
}

// covers reports whether the answer has all that the example has, with values of the same
// types.
func covers(answer, example any) bool {
	switch e := example.(type) {
	case map[string]any:
		a, ok := answer.(map[string]any)
		for name, member := range e {
			ok = ok && covers(a[name], member)
		}
		return ok
	case []any:
		a, ok := answer.([]any)
		return ok && (len(e) == 0 || len(a) > 0 && covers(a[0], e[0]))
	default:
		return reflect.TypeOf(answer) == reflect.TypeOf(example)
	}
}
