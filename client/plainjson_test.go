package client

import (
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestPlainPageEqualsJSON(t *testing.T) {
	withEdge(t, func(t *testing.T, c *Client, _ *edge) {
		values := map[string]string{"a": "", "b": "zwölf}", "c": "\xff\x00", "d\xff": "x", "e": `{"a":"\n"}`}
		for key, value := range values {
			o := PutOptions{}
			if key == "b" {
				o = PutOptions{TTL: time.Hour, ContentType: "text/plain"}
			}
			if _, err := c.Put(t.Context(), key, []byte(value), o); err != nil {
				t.Fatal(err)
			}
		}
		for query, plain := range map[string]bool{"limit=4": true, "keys_only=true": true, "prefix=z": true, "snapshot=true&end=e": true, "start=e": false, "delimiter=d": false} {
			resp, err := c.do(t.Context(), &request{method: http.MethodGet, target: "/v1/kv?" + query, read: true})
			var want wirePage
			if err != nil || json.Unmarshal(resp.body, &want) != nil {
				t.Fatalf("%s: %s, %v", query, resp.body, err)
			}
			got, ok := plainPage(resp.body)
			if ok != plain || ok && !reflect.DeepEqual(got, want.page(false)) {
				t.Errorf("%s: read %t as %+v", resp.body, ok, got)
			}
			for n := range len(strings.TrimSpace(string(resp.body))) {
				if _, ok := plainPage(resp.body[:n]); ok {
					t.Errorf("%s is accepted", resp.body[:n])
				}
			}
		}
	})
}

func BenchmarkDecodePage(b *testing.B) {
	item := fmt.Sprintf(`{"key":"user/0000000001","value":%q,"version":"1885370822983417856"}`, strings.Repeat("v", 100))
	body := []byte(`{"items":[` + strings.Repeat(item+",", 99) + item + `],"common_prefixes":[]}`)
	b.Run("plain", func(b *testing.B) {
		for b.Loop() {
			plainPage(body)
		}
	})
	b.Run("reflection", func(b *testing.B) {
		for b.Loop() {
			var w wirePage
			_ = json.Unmarshal(body, &w)
			w.page(false)
		}
	})
}
