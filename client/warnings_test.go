package client

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOpenRangeWarnsOnce(t *testing.T) {
	var log strings.Builder
	c, s := scripted(t, 1, func(cfg *Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) }, okPut)
	for range 2 {
		if _, err := c.DeleteRange(t.Context(), "a", ""); err != nil {
			t.Fatal(err)
		}
	}
	if strings.Count(log.String(), "DeleteFrom") != 1 || s.seen[1].target != "/v1/kv?start=a" {
		t.Errorf("sent %+v, logged %q", s.seen, log.String())
	}
}

func TestTokenAfterLogout(t *testing.T) {
	for grace, want := range map[time.Duration]string{0: "Bearer old", time.Second: "", time.Minute: "Bearer old"} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			tokens := newTokens(&Config{
				Token: "old", TokenSource: func() (string, error) { return "", nil }, TokenGrace: grace,
				Logger: slog.New(slog.NewTextHandler(&log, nil)),
			})
			time.Sleep(2 * time.Second)
			if got := tokens.current(); got != want || (log.Len() > 0) != (grace == 0) {
				t.Errorf("with a grace of %v: %q, logged %q", grace, got, log.String())
			}
		})
	}
}
