package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/atomicfile"
	"github.com/quorate-db/quorate/internal/task"
)

// Files in --pod-dir.
const (
	podZoneFile   = "zone"   // lets the container restart while Kubernetes' API is down
	podServedFile = "served" // exists once the node has been ready in this pod
)

// podStart holds the flags of 'quorate kubernetes start'.
type podStart struct {
	clientFlags
	api       kubeAPI
	dataDir   string
	podDir    string
	machine   string
	zoneLabel string
	zones     map[string]string
}

func kubernetesStartCommand(env lookupEnv) *cobra.Command {
	var p podStart
	cmd := &cobra.Command{
		Use:   "start [-- FLAGS OF SERVE]",
		Short: "Run the node of a pod",
		Long: `Run 'quorate serve' in the zone of the pod's machine: the value of --zone-label, the entry
in --zones, or else the machine's name.

If the data directory belongs to a node that was removed before this pod began, the command
deletes it and joins as a new node. A node that is removed while its pod runs stays removed,
because the pod is about to go. --endpoint is this node's own address.`,
		Args: cobra.ArbitraryArgs,
		RunE: p.run,
	}
	p.clientFlags.addTo(cmd, env, formatTable)
	p.api.addTo(cmd, env)
	f := cmd.Flags()
	f.StringVar(&p.dataDir, "data-dir", "", "folder for all data of this node, below the volume's root (required)")
	f.StringVar(&p.podDir, "pod-dir", "", "writable folder that lasts as long as the pod (required)")
	f.StringVar(&p.machine, "machine", "", "name of the pod's machine (required)")
	f.StringVar(&p.zoneLabel, "zone-label", "", "label of the machine that names its zone")
	f.StringToStringVar(&p.zones, "zones", nil, "MACHINE=ZONE for each machine, separated by commas")
	for _, name := range []string{"data-dir", "pod-dir", "machine"} {
		_ = cmd.MarkFlagRequired(name)
	}
	cmd.MarkFlagsMutuallyExclusive("zone-label", "zones")
	return cmd
}

func (p *podStart) run(cmd *cobra.Command, args []string) error {
	spoolMessages(cmd)
	zone, err := p.zone(cmd.Context())
	if err != nil {
		return fmt.Errorf("find this pod's zone: %w", err)
	}
	args = append([]string{"--data-dir", p.dataDir, "--zone", zone}, args...)
	for old := filepath.Clean(p.dataDir) + ".removed"; ; {
		if err := os.RemoveAll(old); err != nil {
			return err
		}
		err := p.serve(cmd, args)
		if err == nil || !strings.Contains(err.Error(), "was removed from the cluster") {
			return err
		}
		if _, served := os.Stat(filepath.Join(p.podDir, podServedFile)); !errors.Is(served, fs.ErrNotExist) {
			return fmt.Errorf("%w; in Kubernetes, delete this pod", err)
		}
		fmt.Fprintln(cmd.ErrOrStderr(), "this volume's node was removed from the cluster; deleting its data and joining as a new node")
		if err := os.Rename(p.dataDir, old); err != nil { // a crash must not leave half a directory
			return err
		}
	}
}

func (p *podStart) zone(ctx context.Context) (string, error) {
	switch {
	case len(p.zones) > 0 && p.zones[p.machine] == "":
		return "", fmt.Errorf("--zones has no entry for the machine %s", p.machine)
	case len(p.zones) > 0:
		return p.zones[p.machine], nil
	case p.zoneLabel == "":
		return p.machine, nil
	}
	file := filepath.Join(p.podDir, podZoneFile)
	if known, err := os.ReadFile(file); err == nil {
		return string(known), nil
	}
	zone, err := p.api.label(ctx, p.machine, p.zoneLabel)
	if err != nil {
		return "", err
	}
	return zone, atomicfile.Write(file, []byte(zone))
}

// serve runs 'quorate serve', and creates podServedFile as soon as the node is ready.
func (p *podStart) serve(cmd *cobra.Command, args []string) error {
	return p.withClient(func(c *client.Client) error {
		ctx, cancel := context.WithCancel(cmd.Context())
		var watcher sync.WaitGroup
		defer watcher.Wait()
		defer cancel()
		watcher.Go(func() {
			for c.Ready(ctx, p.endpoints[0]) != nil || os.WriteFile(filepath.Join(p.podDir, podServedFile), nil, 0o600) != nil {
				if !task.Pause(ctx, operationPoll) {
					return
				}
			}
		})
		serve := serveCommand(p.env)
		prepare(serve, p.env)
		serve.SilenceErrors, serve.SilenceUsage = true, true
		serve.SetOut(cmd.OutOrStdout())
		serve.SetErr(cmd.ErrOrStderr())
		serve.SetArgs(args)
		return serve.ExecuteContext(ctx)
	})
}
