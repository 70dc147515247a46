package server

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/cpu"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/store/engine"
)

func TestBackgroundWorkIsPacedUntilShutdown(t *testing.T) {
	config := Config{DataDir: "data", Peer: Address{Listen: "127.0.0.1:1"}}.Defaulted()
	config.Timing.Heartbeat, config.Timing.Election = 200*time.Millisecond, 200*time.Millisecond
	n, err := Open(t.Context(), config, World{
		FS: engine.NewMemFS(), Now: time.Now, Logger: slog.New(slog.DiscardHandler),
		CPUTime: func() time.Duration { return 0 }, Cores: func() float64 { return 0.001 },
		Mesh: func(id *Identity, _ func(kv.NodeID) (string, bool), _ func(map[kv.NodeID]string)) (Mesh, error) {
			return isolated(id.Node()), nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	paced := func() (paused bool) {
		synctest.Test(t, func(*testing.T) {
			job, began := n.pacer.Begin(cpu.Reshaping), time.Now()
			time.Sleep(time.Millisecond)
			job.Step()
			paused = time.Since(began) > time.Millisecond
		})
		return paused
	}
	stop := n.load.start(t.Context())
	for deadline := time.Now().Add(time.Minute); !paced(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Error("no report has set an allowance")
			break
		}
	}
	stop()
	closeNode(t, n)
	if paced() {
		t.Error("compactions are still paced while the store closes")
	}
}
