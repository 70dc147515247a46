package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/task"
)

func drainCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var w waitFlag
	var undo bool
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move the leaders off a node before a restart",
		Long: `Move the leaders of all shards off a node, given by name or id. The node keeps its
replicas and continues to serve. It leads no shards, also after a restart, until
'quorate drain NODE --undo'.

Exit code 0 means that the node leads nothing and is safe to stop, as 'quorate nodes
ok-to-stop' checks it. If stopping stays unsafe for --timeout, the exit code is 4 and the
node stays drained. With --no-wait, that is only a warning.`,
		Example: "  quorate drain node2\n  quorate drain node2 --undo",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.withClient(func(c *client.Client) error {
				ctx, node, talk := cmd.Context(), args[0], &statusLine{w: cmd.ErrOrStderr()}
				err := c.Drain(ctx, node, !undo)
				switch {
				case err != nil || undo:
				case w.noWait:
					if err := c.OKToStop(ctx, node); err != nil {
						talk.say("warning: " + stopReason(err))
					}
				default:
					err = awaitDrained(ctx, c, node, f.timeout, talk)
				}
				if err != nil {
					return err
				}
				n, err := c.Node(ctx, node)
				if err != nil {
					return err
				}
				return f.show(cmd.OutOrStdout(), n, nodesTable([]client.Node{n}))
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	w.addTo(cmd)
	cmd.Flags().BoolVar(&undo, "undo", false, "let the node lead again")
	return cmd
}

// awaitDrained waits until a node leads no shards and is safe to stop. It gives up if stopping stays
// unsafe for patience.
func awaitDrained(ctx context.Context, c *client.Client, node string, patience time.Duration, talk *statusLine) error {
	undo := fmt.Sprintf("the node stays drained until 'quorate drain %s --undo'", node)
	for leaders, moved := -1, time.Now(); ; {
		n, err := c.Node(ctx, node)
		if err == nil || client.IsUnavailable(err) {
			read := err == nil
			err = awaitOKToStop(ctx, c, node, patience, talk)
			if (err == nil || cannotCheck(err)) && read && (n.Leaders == 0 || !n.Alive) {
				if err != nil {
					talk.say("warning: " + stopReason(err))
				}
				return nil
			}
		}
		switch {
		case ctx.Err() != nil:
			return exitError{exitFailure, "interrupted; " + undo}
		case err != nil && !cannotCheck(err):
			return fmt.Errorf("%w\nDo not stop it; %s", err, undo)
		case n.ID == "":
			talk.say("waiting: the node that was asked does not respond")
		case n.Leaders != leaders || time.Since(moved) < patience:
			if n.Leaders != leaders {
				leaders, moved = n.Leaders, time.Now()
			}
			talk.say(fmt.Sprintf("%s still leads %d shards", shown(n.Name), leaders))
		default:
			talk.say(fmt.Sprintf("waiting for other nodes to take over %d shards: that needs a replica that has caught up, "+
				"on a node that is neither drained nor full; see 'quorate problems'", leaders))
		}
		task.Pause(ctx, operationPoll)
	}
}

func nodesOKToStopCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var wait spanFlag
	cmd := &cobra.Command{
		Use:   "ok-to-stop NODE",
		Short: "Check whether a node can stop without an outage",
		Long: `Check whether every shard keeps a majority of working, caught-up replicas without a node,
given by name or id. The exit code is 0 if so, 4 if not, and 5 if the cluster cannot tell.
A node that is down already is safe to stop.

The check changes nothing and reserves nothing: stop one node at a time.`,
		Example: "  quorate nodes ok-to-stop node2 --wait 5m && systemctl restart quorate",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.withClient(func(c *client.Client) error {
				if err := awaitOKToStop(cmd.Context(), c, args[0], time.Duration(wait), &statusLine{w: cmd.ErrOrStderr()}); err != nil {
					return err
				}
				t := table{heading: []string{"NODE", "SAFE TO STOP"}}
				t.add(text(shown(args[0])), cell{text: "yes", colour: green})
				return f.show(cmd.OutOrStdout(), map[string]any{"node": args[0], "safe": true}, t)
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	cmd.Flags().Var(&wait, "wait", "how long to wait until stopping is safe")
	return cmd
}

// awaitOKToStop asks until a node is safe to stop, for up to wait.
func awaitOKToStop(ctx context.Context, c *client.Client, node string, wait time.Duration, talk *statusLine) error {
	for began := time.Now(); ; {
		err := c.OKToStop(ctx, node)
		if !client.IsConflict(err) && !client.IsUnavailable(err) {
			return err
		}
		if time.Since(began) < wait {
			if talk.say("waiting: " + stopReason(err)); task.Pause(ctx, operationPoll) {
				continue
			}
		}
		if client.IsConflict(err) {
			return exitError{exitCondition, stopReason(err)}
		}
		return err
	}
}

// cannotCheck reports whether the node that was asked is of a release without the check.
func cannotCheck(err error) bool { return client.CodeOf(err) == "no_route" }

// stopReason describes an error of Client.OKToStop.
func stopReason(err error) string {
	if cannotCheck(err) {
		return "the node that was asked is too old to tell whether stopping is safe; see 'quorate problems' first"
	}
	if e, ok := errors.AsType[*client.Error](err); ok && e.Status != 0 {
		return shown(e.Detail)
	}
	return client.StableText(err)
}

// statusLine prints what a command waits for, each time that it changes.
type statusLine struct {
	w    io.Writer
	last string
}

func (s *statusLine) say(text string) {
	if text != s.last {
		s.last = text
		fmt.Fprintln(s.w, text)
	}
}
