package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/task"
)

const (
	stopPoll = time.Second
	// stopBlind is how long a stopping pod waits for a cluster that gives no answer. A restart may
	// be what the cluster needs.
	stopBlind = time.Minute
)

func kubernetesCommand(env lookupEnv) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "kubernetes",
		Short: "Start, stop and remove the nodes of a StatefulSet",
		Long: `The Helm chart runs these commands in its pods and hooks, because the image has no shell.
Each node has the name of its pod: that of the StatefulSet, a hyphen and a number.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(kubernetesStartCommand(env), kubernetesStopCommand(env), kubernetesShrinkCommand(env))
	return cmd
}

// splitPod returns the StatefulSet and the number in a pod's name.
func splitPod(name string) (set string, ordinal int, ok bool) {
	i := strings.LastIndexByte(name, '-')
	ordinal, err := strconv.Atoi(name[i+1:])
	return name[:max(i, 0)], ordinal, i > 0 && err == nil
}

func kubernetesShrinkCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var api kubeAPI
	cmd := &cobra.Command{
		Use:   "shrink STATEFULSET COUNT",
		Short: "Remove the nodes whose pods a smaller StatefulSet would lose",
		Long: `Remove the nodes STATEFULSET-COUNT and above from the cluster, and wait until all their
replicas have moved. Run it before you scale the StatefulSet down to COUNT. It may be repeated.`,
		Example: "  quorate kubernetes shrink quorate 3",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			count, err := strconv.Atoi(args[1])
			if err != nil || count < 1 {
				return usagef("COUNT %q: want the number of nodes that stay", args[1])
			}
			// An upgrade that removes no pod must work even if the cluster is down.
			if replicas, err := api.replicas(cmd.Context(), args[0]); err == nil && replicas <= count {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s has %d pods; no node is removed\n", args[0], replicas)
				return nil
			}
			return f.withClient(func(c *client.Client) error { return f.shrink(cmd, c, args[0], count) })
		},
	}
	f.addTo(cmd, env, formatTable)
	api.addTo(cmd, env)
	return cmd
}

// shrink begins all removals before it waits, so that no replica moves to a node that leaves too.
func (f *clientFlags) shrink(cmd *cobra.Command, c *client.Client, set string, count int) error {
	ctx := cmd.Context()
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return err
	}
	var leaving []string
	for _, n := range nodes {
		if of, ordinal, ok := splitPod(n.Name); ok && of == set && ordinal >= count {
			leaving = append(leaving, n.ID)
		}
	}
	config, err := c.ClusterConfig(ctx)
	if err != nil {
		return err
	}
	if stay := len(nodes) - len(leaving); len(leaving) > 0 && stay < config.ReplicationFactor {
		return fmt.Errorf("%d nodes would be left for %d replicas of each shard, so none is removed: "+
			"keep more nodes, or lower the setting replication_factor, which tolerates fewer failures",
			stay, config.ReplicationFactor)
	}
	operations := make([]client.Operation, len(leaving))
	for i, id := range leaving {
		if operations[i], err = c.RemoveNode(ctx, id); err != nil {
			return err
		}
	}
	for i := range operations {
		if err := f.follow(cmd, c, &operations[i]); err != nil {
			return err
		}
	}
	return nil
}

func kubernetesStopCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var api kubeAPI
	var pod string
	var others []string
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "pre-stop",
		Short: "Wait until the node of a pod may stop",
		Long: `Wait until every shard keeps its majority without the pod's node. If the StatefulSet was
scaled down below this pod, remove the node from the cluster instead, and wait for that.

The command does not wait if the StatefulSet is deleted or scaled to 0, or if the cluster has
too few nodes or replicas to survive any stop. It gives up if the cluster does not answer for
a minute.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, _, ok := splitPod(pod); !ok {
				return usagef("--pod %q: want the name of a StatefulSet's pod, such as quorate-2", pod)
			}
			f.endpoints = append(f.endpoints, others...)
			ctx, cancel := context.WithTimeout(cmd.Context(), wait)
			defer cancel()
			return f.withClient(func(c *client.Client) error {
				view := newOperationView(cmd.ErrOrStderr())
				for answered := time.Now(); ; {
					err := mayStop(ctx, c, &api, pod)
					if client.IsConflict(err) || errors.Is(err, errRemoving) {
						answered = time.Now()
					}
					if err == nil || time.Since(answered) > stopBlind {
						return err
					}
					if view.say("waiting: " + shown(client.StableText(err))); !task.Pause(ctx, stopPoll) {
						return fmt.Errorf("stopping %s is not safe yet: %w", pod, err)
					}
				}
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	api.addTo(cmd, env)
	cmd.Flags().StringVar(&pod, "pod", "", "name of the pod that stops (required)")
	cmd.Flags().StringSliceVar(&others, "others", nil, "endpoints to ask in addition to --endpoint, in case this node is cut off")
	cmd.Flags().DurationVar(&wait, "wait", time.Hour, "give up after this time")
	return cmd
}

var errRemoving = errors.New("the StatefulSet was scaled down, and the node's replicas are moving to other nodes")

// mayStop returns what a pod has to wait for, nil if nothing.
func mayStop(ctx context.Context, c *client.Client, api *kubeAPI, pod string) error {
	set, ordinal, _ := splitPod(pod)
	replicas, err := api.replicas(ctx, set)
	if errors.Is(err, errKubeGone) || err == nil && replicas == 0 {
		return nil
	}
	if err == nil && ordinal >= replicas {
		switch _, err := c.RemoveNode(ctx, pod); {
		case err == nil:
			return errRemoving
		case !client.IsConflict(err) && !client.IsNotFound(err):
			return err
		}
		// The node is removed already, or the cluster cannot do without it.
	}
	unsafe := c.OKToStop(ctx, pod)
	if client.IsNotFound(unsafe) {
		return nil
	}
	if client.IsConflict(unsafe) {
		nodes, nodesErr := c.Nodes(ctx)
		config, configErr := c.ClusterConfig(ctx)
		if nodesErr == nil && configErr == nil && min(len(nodes), config.ReplicationFactor) < 3 {
			return nil
		}
	}
	return unsafe
}
