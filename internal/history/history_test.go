package history

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// TestTwoNodes runs two recorders that start at different times, for longer than they keep points.
func TestTwoNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var nodes [2]Recorder
		var reads atomic.Uint64
		for i := range nodes {
			go nodes[i].Run(ctx, func() Gauges { return Gauges{Reads: reads.Load(), DiskUsed: 10, DiskFree: int64(200 - i)} })
			time.Sleep(3 * time.Second)
		}
		time.Sleep(2*Kept - 5*time.Second) // one second into a step
		reads.Add(50)
		for range 97 {
			nodes[0].Observe(kv.ClientGet, kv.CodeNotFound, time.Millisecond, false)
		}
		for range 3 {
			nodes[1].Observe(kv.ClientPut, kv.CodeTimeout, time.Second, false)
		}
		for range 200 { // none of these has a latency
			nodes[0].Observe(kv.ClientPut, kv.CodeOverloaded, 0, false)
			nodes[0].Observe(kv.ClientScan, "", time.Hour, false)
			nodes[0].Observe(kv.ClientGet, "", time.Hour, true)
		}
		time.Sleep(2 * Step)

		sum := Sum{}
		sum.Add(nodes[0].Since(0))
		sum.Add(nodes[1].Since(0))
		points := sum.Points()
		if len(points) != int(Kept/Step) {
			t.Fatalf("%d points", len(points))
		}
		busy, idle := points[len(points)-2], points[len(points)-1]
		if busy.Nodes != 2 || busy.Reads != 10 || busy.Refused != 20 || busy.Failed != 0.3 || busy.DiskUsed != 20 || busy.DiskFree != 199 {
			t.Errorf("the busy step: %+v", busy)
		}
		if p50, p99 := busy.Quantile(0.5), busy.Quantile(0.99); (p50-time.Millisecond).Abs() > time.Millisecond/4 || (p99-time.Second).Abs() > time.Second/4 {
			t.Errorf("latencies %s and %s", p50, p99)
		}
		if idle.Reads != 0 || idle.Refused != 0 || idle.Quantile(0.99) != 0 {
			t.Errorf("the idle step: %+v", idle)
		}
		if got := nodes[0].Since(busy.TimeMs); len(got) != 2 {
			t.Errorf("since the busy step: %+v", got)
		}
	})
}

func TestClockSetBack(t *testing.T) {
	var r Recorder
	for _, second := range []int64{10, 20, 30, 20} {
		r.add(Point{}, time.Unix(second, 0))
	}
	if got := r.Since(0); len(got) != 2 || got[1].TimeMs != 20_000 {
		t.Errorf("%+v", got)
	}
}
