package main

import (
	"encoding/json"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEscaped(t *testing.T) {
	for in, want := range map[string]string{
		"grün\t👨\u200d🎨\r\n\\x": "grün\t👨\u200d🎨\r\n\\x",
		"\x1b]0;title\a":        `\x1b]0;title\x07`,
		"shown\rhidden":         `shown\x0dhidden`,
		"\x7f\u009b2J\x9b":      `\u007f\u009b2J\x9b`,
		"a\u202eb\u2066\u200f":  `a\u202eb\u2066\u200f`,
	} {
		if got := string(escaped([]byte(in))); got != want {
			t.Errorf("escaped(%q) = %s, want %s", in, got, want)
		}
	}
	const value = "\x1b\x7f\u009b\u202e"
	document, _ := json.Marshal(value)
	var got string
	if err := json.Unmarshal(escaped(document), &got); err != nil || got != value {
		t.Errorf("escaped JSON means %q, %v", got, err)
	}
}

func TestFilesWithAByteOrderMark(t *testing.T) {
	n := startNode()
	defer n.server.Close()
	secure := httptest.NewTLSServer(nil) // for its certificate
	defer secure.Close()
	env := map[string]string{"QUORATE_ENDPOINT": n.server.URL}
	utf16 := func(ascii string) string { return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00" }
	path := filepath.Join(t.TempDir(), "file")
	for _, save := range []func(string) string{utf16, func(s string) string { return "\uFEFF" + s }} {
		if got := transcript("txn", save(`{"then":[{"op":"put","key":"a","value":"1"}]}`), env); !strings.HasPrefix(got, "exit 0") {
			t.Errorf("txn: %s", got)
		}
		if err := os.WriteFile(path, []byte(save("secret\r\n")), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := (&clientFlags{tokenFile: path}).token(); err != nil || got != "secret" {
			t.Errorf("token: %q, %v", got, err)
		}
		ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})
		if err := os.WriteFile(path+".pem", []byte(save(string(ca))), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := (&clientFlags{caFile: path + ".pem"}).trust(); err != nil {
			t.Error(err)
		}
		// A value is bytes, and keeps its mark.
		transcript("put v @"+path, "", env)
		if got := transcript("get v", "", env); !strings.Contains(got, save("secret")) {
			t.Errorf("get: %q", got)
		}
	}
}
