package server

import (
	"testing"

	"github.com/quorate-db/quorate/internal/auth"
)

func TestNotReadyWhileTokensAreRefused(t *testing.T) {
	neverCaughtUp := new(auth.Tokens)
	if checks := (health{tokens: neverCaughtUp}).tokenChecks(); len(checks) != 1 || checks[0].OK {
		t.Errorf("a node that refuses all tokens is ready: %+v", checks)
	}
}
