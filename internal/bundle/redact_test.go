package bundle

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/client"
)

func TestRedaction(t *testing.T) {
	for _, key := range []string{"private/7", "a \" private\n\\", "private/\xff"} {
		quoted := fmt.Sprintf("shard 2 gave the keys from %q on to shard 3", key)
		document := []any{
			client.Shard{ID: 1<<53 + 1, Start: key, End: key},
			client.Problem{Key: key, Summary: "cannot read " + hex.EncodeToString([]byte(key)), Node: "00000000000000a1"},
			client.Rule{Name: "eu", Prefix: key},
			client.HotKey{Key: key},
			client.SlowRequest{KeyB64: []byte(key), Token: "tokenid", TokenName: "tokenname"},
			client.Event{Detail: quoted},
			client.Event{Detail: quoted[:strings.Index(quoted, "private")+7]},
		}
		forms := []string{"private", base64.StdEncoding.EncodeToString([]byte(key)), hex.EncodeToString([]byte(key))}
		for _, keys := range []bool{false, true} {
			b, err := redactedJSON(document, keys)
			text := string(b)
			for _, form := range forms {
				if strings.Contains(text, form) != keys {
					t.Errorf("with keys %t, looking for %s in:\n%s", keys, form, text)
				}
			}
			for _, kept := range []string{"9007199254740993", "00000000000000a1", "on to shard 3"} {
				if err != nil || !strings.Contains(text, kept) || strings.Contains(text, "token") {
					t.Errorf("%v; looking for %s in:\n%s", err, kept, text)
				}
			}
		}
	}
}
