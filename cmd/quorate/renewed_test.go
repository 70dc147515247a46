package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestTokenFileIsReadAgain(t *testing.T) {
	f := clientFlags{tokenFile: filepath.Join(t.TempDir(), "token"), env: func(string) (string, bool) { return "", false }}
	write := func(token string) {
		if err := os.WriteFile(f.tokenFile, []byte(token+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("old")
	config, err := f.clientConfig()
	if err != nil || config.TokenSource == nil {
		t.Fatalf("no source: %v", err)
	}
	write("new")
	if token, err := config.TokenSource(); config.Token != "old" || token != "new" {
		t.Errorf("first %q, then %q, %v", config.Token, token, err)
	}
	if f.tokenFile = os.DevNull; f.tokenSource() != nil {
		t.Error("a device would be read again")
	}
}
