package main

import (
	"context"
	"fmt"
	"time"

	"github.com/quorate-db/quorate/internal/task"
)

// settleFor is how long a new cluster is left alone before its idle cost is measured.
const settleFor = 15 * time.Second

// measureIdle prints what a node costs while there are no requests: the average of three.
func measureIdle(ctx context.Context, o options) error {
	few, many := quorate(o, 12, "--setting", "merge_bytes=0"), quorate(o, 100, "--setting", "merge_bytes=0")
	fmt.Printf("idle for %s, per node\n\n| | of a core | MiB |\n|---|---|---|\n", o.duration)
	for _, s := range []system{few, many, etcd(o, etcdName, 1)} {
		err := s.run(ctx, func(r *running) error {
			if !task.Pause(ctx, settleFor) {
				return ctx.Err()
			}
			before, start := processorTime(r.pids), time.Now()
			if !task.Pause(ctx, o.duration) {
				return ctx.Err()
			}
			used := processorTime(r.pids) - before
			fmt.Printf("| %s | %.1f %% | %.0f |\n", s.name,
				100*used.Seconds()/time.Since(start).Seconds()/nodes, residentMiB(r.pids)/nodes)
			return nil
		})
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}
