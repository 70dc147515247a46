package profile

import (
	"bytes"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/quorate-db/quorate/kv"
)

func TestBadQueries(t *testing.T) {
	for q, want := range map[Query]kv.Code{
		{Name: "cmdline"}:              kv.CodeNotFound,
		{Name: "profile", Seconds: 61}: kv.CodeInvalid,
		{Name: "profile", Debug: 1}:    kv.CodeInvalid,
		{Name: "heap", Seconds: 5}:     kv.CodeInvalid,
		{Name: "heap", Debug: 3}:       kv.CodeInvalid,
	} {
		if _, err := Take(t.Context(), q); kv.CodeOf(err) != want {
			t.Errorf("%+v: %v", q, err)
		}
	}
}

func TestGoroutinesAsText(t *testing.T) {
	text, err := Take(t.Context(), Query{Name: "goroutine", Debug: 1})
	if err != nil || !bytes.Contains(text, []byte("TestGoroutinesAsText")) {
		t.Errorf("%v: %s", err, text)
	}
}

func TestOneRecordingAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := make(chan error)
		go func() { _, err := Take(t.Context(), Query{Name: "mutex"}); first <- err }()
		synctest.Wait()
		if _, err := Take(t.Context(), Query{Name: "mutex"}); kv.CodeOf(err) != kv.CodeConflict {
			t.Errorf("a second recording: %v", err)
		}
		during := runtime.SetMutexProfileFraction(-1)
		if err := <-first; err != nil || during != mutexEvery || runtime.SetMutexProfileFraction(-1) != 0 {
			t.Errorf("%v; the fraction was %d, and is %d", err, during, runtime.SetMutexProfileFraction(-1))
		}
	})
}
