package server

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"

	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/store/engine"
)

// The formats in node.json. Up to kv.Level2 it is dataFormatShared, which all releases accept. From
// then on it is the cluster's level, so that a release that does not know the level refuses the
// directory.
const (
	dataFormatShared = 1
	dataFormat       = int(kv.LevelNewest)
)

const identityFile = "node.json"

// Identity is the permanent identity of a data directory: the node id, minted when the
// directory was first used, and the id and level of the cluster once the node has joined one. It is
// safe for concurrent use.
type Identity struct {
	fs   engine.FS
	path string

	// Copies from the record, for requests that must not wait for the disk.
	cluster         atomic.Pointer[string]
	level           atomic.Uint32
	foundedAtLevel1 atomic.Bool

	older atomic.Pointer[peer.PeerInfo] // the last member that spoke only the first peer protocol
	die   func(error)                   // ends the process
	lost  func(kv.NodeID)               // see peer.Hooks.Lost

	mu     sync.Mutex
	record identityRecord
}

type identityRecord struct {
	Format    int      `json:"format"`
	Node      string   `json:"node"`
	ClusterID string   `json:"cluster_id,omitempty"`
	Level     kv.Level `json:"level,omitempty"` // the cluster has at least this one
	// FoundedAtLevel1 is set if the cluster has ever had that level.
	FoundedAtLevel1 bool `json:"founded_at_level_1,omitempty"`
}

// openIdentity reads the identity in dir, or mints one if there is none.
func openIdentity(fsys engine.FS, dir string) (*Identity, error) {
	id := &Identity{fs: fsys, path: fsys.PathJoin(dir, identityFile)}
	data, err := reread.ReadFile(fsys, id.path)
	if errors.Is(err, fs.ErrNotExist) {
		return id, id.mint()
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(data, &id.record); err != nil {
		return nil, fmt.Errorf("%s: %w", id.path, err)
	}
	if id.record.Format < dataFormatShared || id.record.Format > dataFormat {
		return nil, kv.UnknownFormat(id.path, id.record.Format, dataFormat)
	}
	if _, err := kv.ParseNodeID(id.record.Node); err != nil {
		return nil, fmt.Errorf("%s: %w", id.path, err)
	}
	id.publish()
	return id, nil
}

func (id *Identity) mint() error {
	var raw [8]byte
	for binary.BigEndian.Uint64(raw[:]) == 0 {
		if _, err := rand.Read(raw[:]); err != nil {
			return fmt.Errorf("mint node id: %w", err)
		}
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	id.record = identityRecord{Format: dataFormatShared, Node: kv.NodeID(binary.BigEndian.Uint64(raw[:])).String()}
	return id.saveLocked()
}

// Node returns the node id.
func (id *Identity) Node() kv.NodeID {
	id.mu.Lock()
	defer id.mu.Unlock()
	node, err := kv.ParseNodeID(id.record.Node)
	if err != nil {
		panic(err) // checked when it was read
	}
	return node
}

// ClusterID returns the id of the node's cluster, "" before it joined one.
func (id *Identity) ClusterID() string {
	if cluster := id.cluster.Load(); cluster != nil {
		return *cluster
	}
	return ""
}

// SetClusterID records the cluster durably. A node changes clusters only by a recovery.
func (id *Identity) SetClusterID(cluster string) error {
	id.mu.Lock()
	defer id.mu.Unlock()
	if id.record.ClusterID == cluster {
		return nil
	}
	if id.record.ClusterID != "" {
		return fmt.Errorf("this data directory belongs to cluster %s and cannot join %s: use an empty one", id.record.ClusterID, cluster)
	}
	id.record.ClusterID = cluster
	if err := id.saveLocked(); err != nil {
		id.record.ClusterID = ""
		return err
	}
	id.publish()
	return nil
}

// Level returns the highest level that the node has recorded of its cluster, 0 if there is none.
// Once it is kv.Level3, no older release opens the data directory.
func (id *Identity) Level() kv.Level {
	return kv.Level(id.level.Load())
}

// raiseLevel records durably that the cluster has at least the given level.
func (id *Identity) raiseLevel(level kv.Level) error {
	id.mu.Lock()
	defer id.mu.Unlock()
	before := id.record
	if level <= before.Level {
		return nil
	}
	id.record.FoundedAtLevel1 = before.FoundedAtLevel1 || level == kv.Level1
	if id.record.Level = level; level > kv.Level2 {
		id.record.Format = int(level)
	}
	if err := id.saveLocked(); err != nil {
		id.record = before
		return err
	}
	id.publish()
	return nil
}

// publish copies what requests read from the record.
func (id *Identity) publish() {
	id.cluster.Store(new(id.record.ClusterID))
	id.foundedAtLevel1.Store(id.record.FoundedAtLevel1)
	id.level.Store(uint32(id.record.Level))
}

// MoveTo replaces the cluster after a recovery.
func (id *Identity) MoveTo(cluster string) error {
	id.mu.Lock()
	defer id.mu.Unlock()
	id.record.ClusterID = cluster
	id.publish()
	return id.saveLocked()
}

func (id *Identity) saveLocked() error {
	data, err := json.MarshalIndent(id.record, "", "  ")
	if err != nil {
		return err
	}
	return engine.WriteFileSynced(id.fs, id.path, append(data, '\n'))
}
