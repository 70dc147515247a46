package engine

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/testing/faultfs"
)

// unreadable returns how many keys of writeTable cannot be read. None may be missing.
func unreadable(t *testing.T, e Engine) (n int) {
	t.Helper()
	for i := range tableKeys {
		_, closer, err := e.Get([]byte(tableKey(i)))
		if errors.Is(err, ErrCorrupt) {
			n++
			continue
		}
		check(t, err)
		mustClose(t, closer)
	}
	return n
}

// Compactions go on beside a bad block, wherever its table is, and it hides no more keys than before.
func TestCompactionsGoOnBesideDamage(t *testing.T) {
	for _, moved := range []bool{false, true} {
		t.Run(fmt.Sprint("out of level 0: ", moved), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var path string
				bad := badBlock(&path)
				fs := faultfs.Wrap(NewMemFS(), bad)
				path = writeTable(t, fs)
				e := mustOpen(t, fs)
				if moved {
					check(t, e.(Compactor).Compact(t.Context(), []byte("a"), []byte("z")))
				}
				mustClose(t, e)
				bad.Fail(syscall.EIO, 0, -1)
				e = mustOpen(t, fs)
				defer mustClose(t, e)
				before, random := unreadable(t, e), rand.NewChaCha8([32]byte{})
				mend := func() []Damage {
					damage, err := e.(Verifier).Damaged()
					check(t, err)
					return damage
				}
				value := make([]byte, 500)
				for range 300 {
					_, _ = random.Read(value)
					check(t, errors.Join(set(e, string(value), "a|", "y|", fmt.Sprintf("z%d|", random.Uint64()), "zz|"), e.Flush()))
					time.Sleep(2 * time.Second)
					mend()
				}
				if layers, after := e.(*pebbleEngine).layers(), unreadable(t, e); layers > 2*isolateLayers || before == 0 || after != before {
					t.Errorf("%d layers; %d keys were unreadable, then %d", layers, before, after)
				}

				bad.Heal()
				time.Sleep(rereadEvery)
				if damage := mend(); len(damage) > 0 || unreadable(t, e) > 0 {
					t.Errorf("after the error has passed: %v", damage)
				}
				it, err := e.NewIter([]byte("b"), []byte("y"))
				check(t, err)
				defer mustClose(t, it)
				for ok := it.First(); ok; ok = it.Next() {
					if !strings.HasSuffix(string(it.Key()), "|") {
						t.Errorf("key %q has appeared", it.Key())
					}
				}
			})
		})
	}
}
