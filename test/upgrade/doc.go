// Package upgrade checks the two promises of docs/upgrades.md against every release: what it stored
// still opens, and what it offered still exists.
//
// scripts/release-fixtures.sh records a release. scripts/upgrade.sh also builds the releases from
// the git history, and runs the tests in test/blackbox that need their binaries.
package upgrade

import (
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// Nodes is the size of a recorded cluster.
const Nodes = 3

// Fixture describes what the data directories of a recorded cluster hold. The first node was
// stopped in good order, and the others were killed under writes, so each replays another part of
// its logs.
type Fixture struct {
	Stopped  time.Time
	Peers    []string // the nodes' addresses
	Root     string   // the root token
	Token    string   // may write below "user/"
	Revoked  string
	Settings map[string]any
	Items    []Item    // all keys before the last writes
	Written  []Item    // those of the last writes that were acknowledged
	Repeated []Request // each was applied, and must not be applied again
	Past     Item      // a version that a later one has replaced
	Backup   []Item    // what the folder "backup" restores; empty if the release had no backups

	Keyspace *Keyspace     `json:",omitempty"` // nil if the release had no keyspaces
	Rules    []client.Rule `json:",omitempty"`
}

// KeyspaceName is the name of the keyspace of a recorded cluster.
const KeyspaceName = "app"

// Keyspace is the state of that keyspace.
type Keyspace struct {
	QuotaBytes, Revision int64
	Keys                 []string // each with its revisions and its lease
	Leases               []string // each with its TTL and its number of keys
}

// Item is a key as the cluster returned it.
type Item struct {
	Key, Value  []byte
	ContentType string `json:",omitempty"`
	Version     kv.Version
	Expires     time.Time `json:",omitzero"`
}

// Request is a write with an Idempotency-Key.
type Request struct{ Method, Target, Body, IdempotencyKey string }
