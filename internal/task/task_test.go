package task

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestGroupWaitsForItsLoops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, ticks, ended := NewGroup(), 0, false
		g.Go(func(ctx context.Context) {
			for range Every(ctx, time.Second) {
				ticks++
			}
			time.Sleep(time.Second)
			ended = true
		})
		time.Sleep(3500 * time.Millisecond)
		g.Close()
		if ticks != 3 || !ended {
			t.Errorf("after Close: %d ticks, ended: %t", ticks, ended)
		}
		if g.Go(func(context.Context) {}) {
			t.Error("a closed group has started a goroutine")
		}
	})
}

func TestBackoff(t *testing.T) {
	b := Backoff{First: 2, Max: 7}
	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next()}
	b.Reset()
	if got := append(got, b.Next()); !slices.Equal(got, []time.Duration{2, 4, 7, 7, 2}) {
		t.Errorf("pauses: %v", got)
	}
}

func TestRepeatsAreCountedByKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Repeats
		expect := func(key string, want bool, count int) {
			t.Helper()
			if ok, suppressed := r.Allow(key, time.Second); ok != want || suppressed != count {
				t.Errorf("%s: %t and %d, want %t and %d", key, ok, suppressed, want, count)
			}
		}
		expect("a", true, 0)
		expect("a", false, 0)
		expect("b", true, 0)
		time.Sleep(time.Second)
		expect("a", true, 1)
	})
}
