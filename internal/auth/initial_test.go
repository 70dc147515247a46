package auth

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/kv"
)

func tokenDir(t *testing.T, tokens map[string]string) string {
	dir := t.TempDir()
	for name, text := range tokens {
		if err := os.WriteFile(filepath.Join(dir, name+".token"), []byte(text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestInitialTokensSurviveAFailedStep(t *testing.T) {
	root, rootID, _ := access.Mint()
	backup, backupID, _ := access.Mint()
	l := newMetaLog(t)
	var shown []string
	b := newTestBootstrap(t, l, &shown)
	var err error
	if b.initial, err = ReadInitialTokens(tokenDir(t, map[string]string{"root": root, "backup": backup})); err != nil {
		t.Fatal(err)
	}
	b.create = func(ctx context.Context, o kv.TokenOrder) (kv.Token, error) {
		_, _ = l.create(ctx, o)
		return kv.Token{}, errors.New("leadership lost")
	}
	if _, err := b.step(t.Context()); err == nil {
		t.Fatal("the failure was not reported")
	}
	b.create = l.create
	b.steps(t)
	if tokens := b.tokens(); len(tokens.All()) != 2 || !tokens.Has(rootID) || !tokens.Has(backupID) || len(shown) > 0 {
		t.Errorf("tokens %+v, shown %q", tokens.All(), shown)
	}
}

func TestWrongInitialTokens(t *testing.T) {
	good, _, _ := access.Mint()
	for _, tokens := range []map[string]string{{}, {"backup": good}, {"root": "qrt_secret"}, {"root": good, "metrics": good}} {
		if _, err := ReadInitialTokens(tokenDir(t, tokens)); err == nil || strings.Contains(err.Error(), "qrt_secret") {
			t.Errorf("%q: %v", tokens, err)
		}
	}
}
