package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestBrokenLockEndsTheJob: the holder neither waits for its next renewal, minutes away, nor lets a job
// that ignores SIGTERM use its grace period, because the next holder may already run.
func TestBrokenLockEndsTheJob(t *testing.T) {
	n := startNode()
	defer n.server.Close()
	env := map[string]string{"QUORATE_ENDPOINT": n.server.URL}
	for _, breaking := range []string{"del k", "put k other"} {
		started := filepath.Join(t.TempDir(), "started")
		done := make(chan string, 1)
		go func() {
			done <- transcript(`lock k --grace 1h -- sh -c 'trap "" TERM; : > "$0"; sleep 60' `+started, "", env)
		}()
		for _, err := os.Stat(started); err != nil && len(done) == 0; _, err = os.Stat(started) {
			time.Sleep(10 * time.Millisecond)
		}
		transcript(breaking, "", env)
		if got := <-done; !strings.HasPrefix(got, "exit 137\n") || !strings.Contains(got, "the lock is lost") {
			t.Errorf("%s: %s", breaking, got)
		}
	}
}
