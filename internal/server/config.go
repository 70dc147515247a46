package server

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Config is everything an operator decides about one node. The flags of
// `quorate serve` fill it.
type Config struct {
	DataDir string
	Name    string // unique in the cluster; "" = the node id
	Zone    string // failure domain; "" = none
	Release string // version of this binary, reported to the cluster

	HTTP Address // clients
	Peer Address // other nodes
	Etcd Etcd    // clients of etcd
	// PeerDelays, if set, names a file with a distant.Layout.
	PeerDelays string
	// Manual is shown in the web console.
	Manual kv.Manual

	// Join lists peer addresses of the cluster, the same on every node. The owner
	// of the first one founds the cluster once Expect nodes have answered.
	Join   []string
	Expect int

	Initial InitialShards
	// Cluster holds the initial settings of a new cluster, by default those of
	// kv.DefaultClusterConfig. It has no effect on an existing cluster.
	Cluster kv.ClusterConfig

	// Memory bounds the caches of the node and the writes that it has not put into tables yet, all
	// shards together.
	Memory int64

	Security Security
	Auth     Auth
	Timing   Timing
	Clients  Clients
}

// Auth configures whether clients need tokens.
type Auth struct {
	On bool
	// RootTokenFile is where the cluster's first token is written, if this node creates it. If
	// empty, the token is shown.
	RootTokenFile string
	// InitialTokens is a directory with the tokens of a new cluster, in place of a root token that
	// a node creates.
	InitialTokens string
	// Show shows the first token once to the operator who started the node. If it is nil, the
	// token is only written to RootTokenFile.
	Show func(token string) error
}

// Address is where a node listens, and the address that other nodes dial.
type Address struct {
	Listen    string // host:port
	Advertise string // host:port; "" = Listen
}

// InitialShardsMax is bounds InitialShards.Count. Split points can make more shards.
const InitialShardsMax = 1000

// splitPointBytesMax lets the initial shards fit one command, which has each point twice.
const splitPointBytesMax = kv.CommandBytesMax * 3 / 8

// InitialShards is how a new cluster cuts the key space. It has no effect on a
// cluster that exists.
type InitialShards struct {
	Count       int      // ignored if SplitPoints are given
	SplitPoints []string // keys at which shards begin, ascending
}

// The default and the least of Config.Memory.
const (
	MemoryDefault = 48 << 20
	MemoryMin     = 16 << 20
)

// Timing holds the durations that operators and tests change. Zero values take those of
// DefaultTiming.
type Timing struct {
	Heartbeat    time.Duration // a follower that does not hear from the leader for this long becomes a candidate
	Election     time.Duration // a candidate that does not win for this long tries again
	Commit       time.Duration // how late an idle follower learns of a commit
	WriteStall   time.Duration // a replica whose log write takes longer gives up its leadership
	ShutdownWait time.Duration // how long a stopping node waits for requests and transfers
}

// DefaultTiming is for real networks and disks.
var DefaultTiming = Timing{
	Heartbeat:    time.Second,
	Election:     time.Second,
	Commit:       500 * time.Millisecond,
	WriteStall:   5 * time.Second,
	ShutdownWait: 10 * time.Second,
}

// Defaulted returns c with defaults in its empty fields.
func (c Config) Defaulted() Config {
	c.HTTP = c.HTTP.defaulted()
	c.Peer = c.Peer.defaulted()
	if c.Cluster == (kv.ClusterConfig{}) {
		c.Cluster = kv.DefaultClusterConfig()
	}
	if c.Initial.Count == 0 {
		c.Initial.Count = 1
	}
	if c.Expect == 0 {
		c.Expect = 1
	}
	if c.Memory == 0 {
		c.Memory = MemoryDefault
	}
	t, d := &c.Timing, DefaultTiming
	for _, field := range []struct {
		value    *time.Duration
		fallback time.Duration
	}{
		{&t.Heartbeat, d.Heartbeat}, {&t.Election, d.Election}, {&t.Commit, d.Commit},
		{&t.WriteStall, d.WriteStall}, {&t.ShutdownWait, d.ShutdownWait},
	} {
		if *field.value == 0 {
			*field.value = field.fallback
		}
	}
	return c
}

func (a Address) defaulted() Address {
	if a.Advertise == "" {
		a.Advertise = a.Listen
	}
	return a
}

// Validate checks the whole configuration and reports all errors at once.
func (c Config) Validate() error {
	var errs []error
	if c.DataDir == "" {
		errs = append(errs, errors.New("no data directory: set --data-dir"))
	}
	errs = append(errs, c.Security.validate(), c.HTTP.validate("http"), c.Peer.validate("peer"), c.validateExposure())
	errs = append(errs, c.Clients.validate(), c.Etcd.validate())
	if c.Manual.ConsoleAddress != "" {
		if _, err := hostPort(c.Manual.ConsoleAddress, true); err != nil {
			errs = append(errs, fmt.Errorf("--console-address: %w", err))
		}
	}
	for _, address := range c.Join {
		if _, err := hostPort(address, true); err != nil {
			errs = append(errs, fmt.Errorf("--join: %w", err))
		}
	}
	if c.Expect > 1 && len(c.Join) == 0 {
		errs = append(errs, errors.New("--expect is more than one, but no address to join: set --join"))
	}
	if c.Expect < 1 {
		errs = append(errs, fmt.Errorf("--expect %d: want at least 1", c.Expect))
	}
	if err := c.Cluster.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("initial settings: %w", err))
	}
	if n := c.Initial.Count; n < 1 || n > InitialShardsMax {
		errs = append(errs, fmt.Errorf("--shards %d: want 1 to %d", n, InitialShardsMax))
	}
	for i, point := range c.Initial.SplitPoints {
		if point == "" || len(point) > kv.KeyBytesMax || i > 0 && point <= c.Initial.SplitPoints[i-1] {
			errs = append(errs, fmt.Errorf("--split-points: %q: want ascending keys of 1 to %d bytes", point, kv.KeyBytesMax))
		}
	}
	if n := len(strings.Join(c.Initial.SplitPoints, "")); n > splitPointBytesMax {
		errs = append(errs, fmt.Errorf("--split-points: %d bytes together: want at most %d", n, splitPointBytesMax))
	}
	errs = append(errs, c.Auth.validate())
	if c.Memory < MemoryMin {
		errs = append(errs, fmt.Errorf("--memory %d: want at least %d MiB", c.Memory, MemoryMin>>20))
	}
	return errors.Join(errs...)
}

// validateExposure refuses unprotected ports beyond loopback, unless Security.Insecure is set.
func (c Config) validateExposure() error {
	if c.Security.Insecure {
		return nil
	}
	const refused = "--%s-listen %s: anyone who reaches this address could read and write everything: %s, or set --insecure if the network is private"
	var errs []error
	if beyondLoopback(c.HTTP.Listen) && !c.Auth.On {
		errs = append(errs, fmt.Errorf(refused, "http", c.HTTP.Listen, "start every node with --auth, so that clients need tokens"))
	}
	if c.Etcd.beyondLoopback() && !c.Auth.On {
		errs = append(errs, fmt.Errorf(refused, "etcd", c.Etcd.Listen, "start every node with --auth, so that clients need tokens"))
	}
	if beyondLoopback(c.Peer.Listen) && !c.Security.secured() {
		errs = append(errs, fmt.Errorf(refused, "peer", c.Peer.Listen,
			"give every node the same --cluster-secret-file ('quorate secret new --out FILE' makes it), or --peer-cert, --peer-key and --peer-ca"))
	}
	return errors.Join(errs...)
}

func (a Address) validate(flag string) error {
	if _, err := hostPort(a.Listen, false); err != nil {
		return fmt.Errorf("--%s-listen: %w", flag, err)
	}
	advertised, err := hostPort(a.Advertise, true)
	if err != nil {
		return fmt.Errorf("--%s-advertise: %w", flag, err)
	}
	if ip := net.ParseIP(advertised); ip != nil && ip.IsUnspecified() {
		return fmt.Errorf("--%s-advertise %s: other nodes cannot dial this address; set one that they can reach", flag, a.Advertise)
	}
	return nil
}

// hostPort splits an address and checks its port; hostNeeded refuses ":7001".
func hostPort(address string, hostNeeded bool) (string, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", fmt.Errorf("%q: want host:port", address)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return "", fmt.Errorf("%q: want a port from 0 to 65535", address)
	}
	if host == "" && hostNeeded {
		return "", fmt.Errorf("%q: want a host", address)
	}
	return host, nil
}

func loopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}
