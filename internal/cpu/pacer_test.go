package cpu

import (
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestPacerSharesTheAllowance(t *testing.T) {
	const step, duration = 500 * time.Microsecond, 10 * time.Second
	for _, c := range []struct {
		name  string
		cores float64
		jobs  []Class
		want  []float64 // cores
	}{
		{"no limit", 0, []Class{Upkeep}, []float64{1}},
		{"enough for all", 4, []Class{Upkeep, Upkeep}, []float64{1, 1}},
		{"two of a class", 0.2, []Class{Upkeep, Upkeep}, []float64{0.1, 0.1}},
		{"upkeep yields", 0.2, []Class{Reshaping, Upkeep}, []float64{0.2, 0.02}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var pacer Pacer
			var jobs sync.WaitGroup
			pacer.Allow(c.cores)
			for i, class := range c.jobs {
				jobs.Go(func() {
					var worked time.Duration
					for job, began := pacer.Begin(class), time.Now(); time.Since(began) < duration; worked += step {
						time.Sleep(step)
						job.Step()
					}
					if got := worked.Seconds() / duration.Seconds(); math.Abs(got/c.want[i]-1) > 0.1 {
						t.Errorf("%s: job %d used %.3f cores, want %v", c.name, i, got, c.want[i])
					}
				})
			}
			jobs.Wait()
		})
	}
}

func TestWaitingIsNotCharged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pacer Pacer
		pacer.Allow(0.01)
		job, began := pacer.Begin(Reshaping), time.Now()
		time.Sleep(time.Second)
		job.Step()
		if took := time.Since(began); took != time.Second {
			t.Errorf("a wait of a second took %s", took)
		}
	})
}
