package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bench"
)

func benchTxnCommand(env lookupEnv) *cobra.Command {
	var f benchFlags
	var keys int
	var hot bool
	cmd := &cobra.Command{
		Use:   "txn",
		Short: "Measure transactions over several shards",
		Long: `Load 10,000 keys, then write a few of them in each transaction. Print throughput,
latency and conflicts: how often a transaction met the lock of another one and began
again. Keys are chosen evenly from all shards.

Compare the result with 'quorate bench put'.`,
		Example: "  quorate bench txn --keys 2\n  quorate bench txn --keys 5 --hot-key --clients 16",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if keys < 1 {
				return usagef("--keys %d: want at least 1", keys)
			}
			f.cfg.Workload = bench.Transactions(keys, hot)
			return f.run(cmd, true)
		},
	}
	f.addTo(cmd, env)
	f.addRunTo(cmd)
	f.cfg.Keys, f.cfg.ScanItems = benchKeys, 1
	cmd.Flags().IntVar(&keys, "keys", 2, "keys in each transaction")
	cmd.Flags().BoolVar(&hot, "hot-key", false, "one of the keys is the same in all transactions")
	return cmd
}

// countCrossing begins to count transactions over several shards at all nodes, if the workload has
// any. The function that it returns ends that. Its result is nil if a node did not answer.
func (f *benchFlags) countCrossing(ctx context.Context, talk io.Writer) func() *bench.Crossing {
	if f.cfg.Workload.TxnKeys == 0 {
		return func() *bench.Crossing { return nil }
	}
	before, err := f.crossing(ctx)
	return func() *bench.Crossing {
		var now bench.Crossing
		if err == nil {
			now, err = f.crossing(context.WithoutCancel(ctx))
		}
		if err != nil {
			fmt.Fprintf(talk, "conflicts were not counted: %v\n", err)
			return nil
		}
		return &bench.Crossing{Transactions: now.Transactions - before.Transactions, Conflicts: now.Conflicts - before.Conflicts}
	}
}

// crossing adds up what the nodes' /metrics say about transactions over several shards.
func (f *benchFlags) crossing(ctx context.Context) (sum bench.Crossing, err error) {
	m, err := f.meters()
	if err != nil {
		return sum, err
	}
	defer m.close()
	err = f.withClient(func(c *client.Client) error {
		nodes, err := c.Nodes(ctx)
		if err != nil {
			return err
		}
		for _, n := range nodes {
			if !n.Alive {
				continue
			}
			got, err := m.ask(ctx, n.HTTPAddress)
			if err != nil {
				return err
			}
			sum.Transactions += int64(got.crossed)
			sum.Conflicts += int64(got.conflicts)
		}
		return nil
	})
	return sum, err
}
