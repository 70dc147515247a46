package flow

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/raftnode/internal/wire"
)

// A full window settles at what the link holds plus the target's queue, and is forgotten without use.
func TestWindowFollowsTheLink(t *testing.T) {
	const target = 100 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		for _, trip := range []time.Duration{time.Millisecond, 400 * time.Millisecond} {
			var w Window
			for _, rate := range []float64{50e6, 600e3, 10e6} {
				for range 20 {
					took := max(trip, time.Duration(float64(w.Bytes())/rate*float64(time.Second)))
					time.Sleep(took)
					w.Add(Sample{InFlight: w.Bytes(), Took: took, RoundTrip: trip, Target: target})
				}
				if share := float64(w.Bytes()) / (rate * (trip + target).Seconds()); share < 0.9 || share > 1.1 {
					t.Errorf("%s and %g bytes per second: the window has %.2f of its right size", trip, rate, share)
				}
			}
			time.Sleep(2 * windowKept)
			if w.Bytes() != windowFirst {
				t.Errorf("an idle window has %d bytes", w.Bytes())
			}
		}
	})
}

func TestPartsArriveInAnyOrder(t *testing.T) {
	var a assembly
	for i, step := range []struct {
		message, number uint64
		data, want      string
	}{
		{1, 1, "xx", ""}, // of a message that was given up
		{2, 2, "ef", ""},
		{2, 0, "ab", ""},
		{2, 0, "ab", ""},
		{2, 1, "cd", "abcdef"},
		{2, 1, "cd", ""},
	} {
		got := a.add(wire.Part{Message: step.message, Total: 6, Number: step.number, Data: []byte(step.data)})
		if string(got) != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}
