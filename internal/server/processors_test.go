package server

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOneProcessorWhileTheShareOfACoreIsSmall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		used, narrowed := time.Minute, false
		p := &processors{used: func() time.Duration { return used }, narrow: func(on bool) { narrowed = on }}
		for i, c := range []struct {
			share         float64 // in the second before
			pressed, want bool
		}{
			{0, true, false}, // that second was before the pressure
			{1.9, true, false},
			{0.5, true, false},
			{0.1, true, true},
			{0.5, true, true},
			{0.9, true, false},
			{0.1, true, true},
			{0.1, false, false},
			{0.1, true, false},
		} {
			time.Sleep(time.Second)
			used += time.Duration(c.share * float64(time.Second))
			if p.press(c.pressed); narrowed != c.want {
				t.Errorf("step %d, %+v: on one processor: %t", i, c, narrowed)
			}
		}
	})
}
