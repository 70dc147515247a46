package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"runtime/pprof"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quorate-db/quorate/internal/server"
	"github.com/quorate-db/quorate/internal/spool"
	"github.com/quorate-db/quorate/kv"
)

// serveOptions are the flags of `quorate serve`.
type serveOptions struct {
	config        server.Config
	logFormat     string
	logLevel      string
	stopWithStdin bool
	cpuProfile    string
	settings      settingFlag
	warnings      []string // about deprecated flags
}

// addSecurity declares the flags for authentication and encryption.
func addSecurity(f *pflag.FlagSet, c *server.Config) {
	f.StringVar(&c.Security.SecretFile, "cluster-secret-file", "", "file with the secret that all nodes share, readable only by its owner; with several lines, the first is used and all are accepted")
	addPeerFiles(f, &c.Security.Peer)
	w := &c.Security.Web
	f.BoolVar(&w.Cluster, "tls", false, "serve clients over HTTPS, with a certificate signed by the cluster's authority ('quorate cert' prints it)")
	f.StringSliceVar(&w.Hosts, "tls-host", nil, "with --tls: more names and addresses that clients use for this node")
	f.StringVar(&w.Cert, "tls-cert", "", "serve clients over HTTPS with the certificate in this PEM file instead; reread when it changes")
	f.StringVar(&w.Key, "tls-key", "", "PEM file with the certificate's key")
	f.StringVar(&w.CA, "tls-ca", "", "PEM file of authorities: clients must present a certificate signed by one of them; reread when it changes")
	f.BoolVar(&c.Security.Insecure, "insecure", false, "allow listening beyond loopback without --auth for clients, or without a cluster secret or certificates for other nodes")
	f.BoolVar(&c.Security.PrivateHTTP, "private-http", false, "clients reach this node only from its own machine, over a private network or through a TLS proxy: do not warn that tokens travel over plain HTTP")
	f.BoolVar(&c.Auth.On, "auth", false, "require tokens from clients; the first start of the cluster prints its root token once to standard output")
	f.StringVar(&c.Auth.RootTokenFile, "root-token-file", "", "write the root token to this file instead, if this node creates it")
	f.StringVar(&c.Auth.InitialTokens, "initial-tokens-dir", "", "new cluster: create no root token, and accept those in this folder's root.token and, if they exist, backup.token and metrics.token")
}

// addAccess declares the flags for how clients reach the node, apart from its HTTP address.
func addAccess(f *pflag.FlagSet, c *server.Config) {
	addEtcd(f, &c.Etcd)
	addClientFlags(f, &c.Clients)
	addSecurity(f, c)
}

// addEtcd declares the flags for the ports that serve etcd's API.
func addEtcd(f *pflag.FlagSet, e *server.Etcd) {
	f.StringSliceVar(&e.Listen, "etcd-listen", nil, "KEYSPACE=HOST:PORT: serve a keyspace to etcd's clients at this address; may be repeated")
	f.StringSliceVar(&e.Advertise, "etcd-advertise", nil, "KEYSPACE=HOST:PORT: address that etcd's clients use (default: --etcd-listen)")
}

// addManual declares the flags for what the web console shows.
func addManual(f *pflag.FlagSet, m *kv.Manual) {
	f.StringVar(&m.ConsoleAddress, "console-address", "", "address that browsers use for the web console, if they cannot reach --http-advertise")
	f.StringVar(&m.StartCommand, "start-command", "", "command that starts this node again, for the web console to show")
	f.StringVar(&m.StopCommand, "stop-command", "", "command that stops this node, for the web console to show")
}

// addLog declares the flags for logging.
func (o *serveOptions) addLog(f *pflag.FlagSet) {
	f.StringVar(&o.logFormat, "log-format", "text", "text or json")
	f.StringVar(&o.logLevel, "log-level", "info", "debug, info, warn or error")
}

// addHidden declares the flags that are not for operators.
func (o *serveOptions) addHidden(f *pflag.FlagSet) {
	f.BoolVar(&o.stopWithStdin, "stop-with-stdin", false, "stop when standard input ends")
	f.StringVar(&o.cpuProfile, "cpu-profile-dir", "", "write a CPU profile of the whole run to this folder, named after the node")
	f.StringVar(&o.config.PeerDelays, "peer-delays", "", "file that says how much to delay the traffic to other nodes")
	_ = f.MarkHidden("peer-delays")     // for 'quorate dev --delay'
	_ = f.MarkHidden("cpu-profile-dir") // for developers
	_ = f.MarkHidden("stop-with-stdin") // for a parent process that must not leave orphans
}

func serveCommand(env lookupEnv) *cobra.Command {
	var o serveOptions
	cmd := &cobra.Command{
		Use: "serve", SuggestFor: []string{"start", "server", "run", "join"},
		Short: "Run one node",
		Long: `Run one node of a cluster.

The first time, start every node with the same --join (peer addresses of all of them)
and --expect (the number of nodes): the node with the first address creates the cluster
when all have responded. Later, the same command line restarts the node. A new node needs
--join with any member's address.

Start every node of a cluster with the same --cluster-secret-file, created once with
'quorate secret new --out FILE'. All traffic between nodes is then encrypted, and nodes
without the secret are refused. QUORATE_CLUSTER_SECRET may hold the secret instead,
several separated by commas. The file is reread when it changes and at SIGHUP. To use
your own certificates instead, set --peer-cert, --peer-key and --peer-ca.

With --auth, which all nodes need, clients need tokens ('quorate token'). The first start
of the cluster creates the root token, with which you create the others. A node listens
beyond loopback only with --auth, and with a secret or certificates for other nodes,
unless --insecure is set.

Flags marked "new cluster" only apply when this node creates the cluster. Change these
settings later with 'quorate config set'.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.settings.applyAliases(cmd.Flags()); err != nil {
				return err
			}
			o.config.Cluster, o.warnings = o.settings.config, deprecatedIn(cmd.Flags())
			var err error
			if o.config.Security.Secrets, err = secretsFromEnv(env); err != nil {
				return usageError{err}
			}
			out := cmd.OutOrStdout()
			o.config.Auth.Show = func(token string) error {
				_, err := fmt.Fprintln(out, token)
				return err
			}
			return runServe(cmd.Context(), o, cmd.InOrStdin(), spoolMessages(cmd))
		},
	}
	f, c := cmd.Flags(), &o.config
	f.StringVar(&c.DataDir, "data-dir", "", "folder for all data of this node (required)")
	f.Var((*sizeFlag)(&c.Memory), "memory", "memory for caches and for writes that are not in tables yet; more helps if reads miss the caches")
	f.Lookup("memory").DefValue = "1/32 of the machine's or container's, from 48MiB to 512MiB"
	f.StringVar(&c.Name, "name", "", "name of this node, unique in the cluster (default: its id)")
	f.StringVar(&c.Zone, "zone", "", "failure domain, such as a rack; replicas of a shard are spread over zones")
	f.StringVar(&c.HTTP.Listen, "http-listen", "127.0.0.1:7001", "address for clients")
	f.StringVar(&c.HTTP.Advertise, "http-advertise", "", "address that clients use (default: --http-listen)")
	addManual(f, &c.Manual)
	f.StringVar(&c.Peer.Listen, "peer-listen", "127.0.0.1:7101", "address for other nodes")
	f.StringVar(&c.Peer.Advertise, "peer-advertise", "", "address that other nodes use (default: --peer-listen)")
	f.StringSliceVar(&c.Join, "join", nil, "peer addresses of the cluster, the founder's first")
	f.IntVar(&c.Expect, "expect", 1, "create a new cluster only when this many nodes have responded")
	f.IntVar(&c.Initial.Count, "shards", 1, "new cluster: number of shards, cut evenly over [0-9A-Za-z]")
	f.StringSliceVar(&c.Initial.SplitPoints, "split-points", nil, "new cluster: keys at which shards begin, instead of --shards")
	o.settings.addTo(f)
	f.IntVar(&o.settings.config.ReplicationFactor, "replication-factor", 3, "new cluster: copies of each shard, 1 to 7")
	addAccess(f, c)
	f.DurationVar(&c.Timing.Heartbeat, "heartbeat-timeout", server.DefaultTiming.Heartbeat, "a follower that does not hear from its leader for this long starts an election")
	f.DurationVar(&c.Timing.Election, "election-timeout", server.DefaultTiming.Election, "an election that is not won in this time is restarted")
	f.DurationVar(&c.Timing.ShutdownWait, "shutdown-wait", server.DefaultTiming.ShutdownWait, "how long a stopping node waits for requests and leadership transfers")
	o.addLog(f)
	o.addHidden(f)
	addDeprecatedServe(f)
	return cmd
}

// gcPercent is how much garbage may accumulate, in percent of the memory in use, unless GOGC is set.
// Most of a node's memory are tables and caches. They have no pointers, so collecting often costs
// little, and with Go's default of 100 a node would need twice the memory for them.
const gcPercent = 40

// runServe runs a node until ctx ends, standard input ends (if requested) or the node fails for
// good.
func runServe(ctx context.Context, o serveOptions, stdin io.Reader, stderr *spool.Writer) error {
	log, err := newLogger(stderr, o.logFormat, o.logLevel)
	if err != nil {
		return usageError{err}
	}
	stderr.OnDropped(func(lines uint64) {
		log.Error("log lines were dropped, because standard error did not accept them", "lines", lines)
	})
	slog.SetDefault(log) // for libraries, also those that use package log
	slog.SetLogLoggerLevel(slog.LevelWarn)
	for _, warning := range o.warnings {
		log.Warn(warning)
	}
	o.config.Memory = readMachineMemory().choose(o.config.Memory, log)
	config := o.config.Defaulted()
	config.Release = thisVersion()["release"]
	if err := config.Validate(); err != nil {
		return usageError{err}
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	if o.cpuProfile != "" {
		stop, err := startProfile(filepath.Join(o.cpuProfile, config.Name+".cpu.pprof"))
		if err != nil {
			return err
		}
		defer stop()
	}
	if o.stopWithStdin {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		// This goroutine lasts until the process ends: a read of standard input cannot be
		// interrupted.
		go func() {
			_, _ = io.Copy(io.Discard, stdin)
			cancel()
		}()
	}
	return server.Run(ctx, config, log)
}

// startProfile profiles the process until stop is called.
func startProfile(path string) (stop func(), err error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() {
		pprof.StopCPUProfile()
		_ = f.Close() // an incomplete profile is noticed when it is read
	}, nil
}

// newLogger returns the process's logger.
func newLogger(w io.Writer, format, level string) (*slog.Logger, error) {
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, fmt.Errorf("--log-level %q: want debug, info, warn or error", level)
	}
	opts := &slog.HandlerOptions{Level: l}
	switch strings.ToLower(format) {
	case "text":
		return slog.New(slog.NewTextHandler(w, opts)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, opts)), nil
	default:
		return nil, fmt.Errorf("--log-format %q: want text or json", format)
	}
}
