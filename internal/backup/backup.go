// Package backup writes the keys and placement rules of a cluster to a directory, a web server or a
// bucket, checks such copies and restores them.
// It talks to the cluster through the public client.
//
// A Target holds any number of bases, and changes between them:
//
//	base/<version>-<random>-0001.zst …    all keys at one version, as scans return them
//	base/<version>-<random>.json          the index, written last: without it, there is no base
//	changes/<from>-<to>-<cluster>-<random>-<sum>.zst   all changes above one version up to another
//
// The files of an encrypted backup end in .age. It also has base/<version>-<random>-index.json.age.
//
// Files of changes may overlap, as those of two writers do: each is complete, so any that join
// without a gap lead from a base to a later moment. No two writers use the same name, so that one
// that fails removes nothing of the other.
//
// A target may hold the backups of several clusters, for example after a lost cluster was replaced.
// An index and the name of a file of changes carry the cluster's id. Each operation works on the
// history of one cluster, and leaves the others alone.
//
// Every byte is covered by a sum: files of keys by their index, the index by itself, and changes by
// their name. Nothing is restored from a backup of which any part is missing or damaged.
package backup

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

// Names in a target.
const (
	baseDir    = "base"
	changesDir = "changes"
	indexExt   = ".json"
	fileExt    = ".zst"

	encryptedExt = ".age" // follows another
)

// The formats that this release reads and writes. That of an index covers the files of its base. A
// file of changes has its format in the first line, and has format 1 without that line.
const (
	// formatKeys has only keys. Clusters without rules and keyspaces get it, so that earlier releases
	// can restore them.
	formatKeys = 1
	// formatRules adds all placement rules to an index, and to the first line of a file of changes.
	// It also adds the keyspaces to an index, and revisions and leases to their keys.
	formatRules = 2
	// formatEncrypted is formatRules with all files encrypted, but for a part of the index.
	formatEncrypted = 3
)

// Index describes a base.
type Index struct {
	Format    int           `json:"format"`
	Cluster   string        `json:"cluster"` // the cluster's id
	Version   kv.Version    `json:"version,string"`
	Keys      int64         `json:"keys"`
	Bytes     int64         `json:"bytes"` // of keys and values
	Files     []File        `json:"files"`
	Rules     []client.Rule `json:"rules,omitempty"`
	Keyspaces []Keyspace    `json:"keyspaces,omitempty"`

	// Only in formatEncrypted. The ids let a follower see, without a private key, that it needs a new base.
	EncryptedIndex File   `json:"encrypted_index,omitzero"`
	RecipientsID   string `json:"recipients_id,omitempty"`
	KeyspacesID    string `json:"keyspaces_id,omitempty"`

	Sum string `json:"sha256"` // of this document without these digits
}

// allFiles returns the files of a base beside its readable index.
func (x *Index) allFiles() []File {
	if x.Format == formatEncrypted {
		return append(slices.Clone(x.Files), x.EncryptedIndex)
	}
	return x.Files
}

// File is a part of a base.
type File struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
	Keys int64  `json:"keys"`
	Sum  string `json:"sha256"`
}

// Backup is a base with the changes that lead to a later moment.
type Backup struct {
	Index
	Through kv.Version // the version that can be restored
	// Gap is where changes begin that do not join these, 0 if there are none.
	Gap kv.Version

	target     Target
	name       string // of the index
	changes    []changes
	identities Identities
}

// Taken returns the moment whose state the backup holds, by the cluster's clocks.
func (b *Backup) Taken() time.Time { return b.Through.Time().UTC() }

// Size returns the bytes of the base in the target.
func (b *Backup) Size() (size int64) {
	for _, f := range b.allFiles() {
		size += f.Size
	}
	return size
}

// changes is a file with all changes of a cluster above one version up to another.
type changes struct {
	name     string
	from, to kv.Version
	cluster  string
	sum      string
}

func (c changes) encrypted() bool { return strings.HasSuffix(c.name, encryptedExt) }

func changesName(from, to kv.Version, cluster string, data []byte) string {
	return fmt.Sprintf("%020d-%020d-%s-%s-%s%s", from, to, cluster, random(), sumOf(data)[:16], fileExt)
}

func random() string { return rand.Text()[:8] }

func parseChanges(name string) (c changes, ok bool) {
	stem, ok := strings.CutSuffix(strings.TrimSuffix(name, encryptedExt), fileExt)
	parts := strings.Split(stem, "-")
	if len(parts) != 5 || !ok {
		return c, false
	}
	c = changes{name: name, from: parsePadded(parts[0]), to: parsePadded(parts[1]), cluster: parts[2], sum: parts[4]}
	return c, c.from != 0 && c.to != 0
}

// parsePadded reads a version in a name, 0 if it is none.
func parsePadded(s string) kv.Version {
	v, err := strconv.ParseUint(s, 10, 64)
	if err != nil || len(s) != 20 {
		return 0
	}
	return kv.Version(v)
}

// baseVersion returns the version in the name of a base or one of its files, 0 if it is none.
func baseVersion(name string) kv.Version {
	version, _, _ := strings.Cut(name, "-")
	return parsePadded(version)
}

// listChanges returns all files of changes by their first version.
func listChanges(ctx context.Context, t Target) (all []changes, err error) {
	names, err := t.List(ctx, changesDir)
	for _, name := range names {
		if c, ok := parseChanges(name); ok {
			all = append(all, c)
		}
	}
	return all, err
}

// moment shows a version with its time.
func moment(v kv.Version) string {
	return fmt.Sprintf("%s (version %s)", v.Time().Format(time.DateTime), v)
}

// follow finds the changes after a base.
func (b *Backup) follow(all []changes, until kv.Version) {
	all = slices.DeleteFunc(slices.Clone(all), func(c changes) bool { return c.cluster != b.Cluster })
	b.Through = b.Version
	for len(all) > 0 && (until == 0 || b.Through < until) {
		next := changes{} // of those that join, the one that leads furthest
		for len(all) > 0 && all[0].from <= b.Through {
			if all[0].to > next.to {
				next = all[0]
			}
			all = all[1:]
		}
		if next.to > b.Through {
			b.changes, b.Through = append(b.changes, next), next.to
		} else if len(all) > 0 {
			b.Gap = all[0].from
			break
		}
	}
	if until != 0 {
		b.Through = min(b.Through, until)
	}
}

// encode returns the index as a document, and sets its sum.
func (x *Index) encode() ([]byte, error) {
	x.Sum = ""
	data, err := json.MarshalIndent(x, "", " ")
	if err != nil {
		return nil, err
	}
	x.Sum = sumOf(data)
	return json.MarshalIndent(x, "", " ")
}

func sumOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// Progress counts keys, for a progress bar.
type Progress = bulk.Progress

// Verify reads the whole backup and reports everything that is missing or damaged. If the backup is
// locked, it checks only the sums.
func (b *Backup) Verify(ctx context.Context, p *Progress) error {
	p.Total.Store(b.Keys)
	var all error
	locked := b.Locked()
	if locked && b.Format == formatEncrypted {
		_, all = b.fetch(ctx, b.encryptedIndex())
	}
	strays := straysOf(b)
	err := b.read(ctx, func(f part, data []byte, err error) error {
		if locked {
			p.Done.Add(max(f.keys, 0))
		} else if err == nil {
			_, err = f.unpack(data, func(l *line) error {
				if p.Done.Add(1); f.after != 0 {
					strays.note(l)
				}
				return nil
			})
		}
		all = errors.Join(all, err)
		return nil
	})
	return errors.Join(err, all, b.checkGap(), b.checkEncryption(), strays.check())
}

// checkGap returns an error if the target has later changes than those that can be restored.
func (b *Backup) checkGap() error {
	if b.Gap == 0 {
		return nil
	}
	return fmt.Errorf("%s lacks the changes between %s and %s; --at %s selects the last state before them",
		b.target, moment(b.Through), moment(b.Gap), b.Through)
}
