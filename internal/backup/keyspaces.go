package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// The stages of a keyspace that matter to a backup.
const (
	stageLoading  = "loading"
	stageOpen     = "open"
	stageDropping = "dropping"
)

// loadingQuotas are the quotas of a keyspace during a restore: it gets the first that the cluster allows.
// Its own may be less than its size, because a quota can be lowered at any time.
var loadingQuotas = []int64{kv.LargeQuotaBytesMax, kv.QuotaBytesMax}

// errKeyspacesChanged is returned if the keyspaces change while keys are read. A base and the changes
// that join it all have the same keyspaces.
var errKeyspacesChanged = errors.New("a keyspace was created, changed or dropped meanwhile")

// Keyspace is the settings of a keyspace.
type Keyspace struct {
	Name       string      `json:"name"`
	Prefix     []byte      `json:"prefix_b64"`
	Stage      string      `json:"stage"`
	QuotaBytes int64       `json:"quota_bytes"`
	DefaultTTL kv.Duration `json:"default_ttl,omitzero"`
	History    kv.Duration `json:"history,omitzero"`

	shard uint64 // only as read from a cluster
}

// keyspacesID returns a sum that changes with the keyspaces of a cluster. Their shards stand in for
// names and prefixes, which could be guessed from a sum.
func keyspacesID(all []Keyspace) string {
	var text []byte
	for _, k := range all {
		text = fmt.Appendln(text, k.shard, k.Stage, k.QuotaBytes, int64(k.DefaultTTL), int64(k.History))
	}
	return sumOf(text)[:16]
}

// hasKeyspaces reports whether a base has the keyspaces that were read from its cluster.
func (b *Backup) hasKeyspaces(now []Keyspace) bool {
	if b.Format == formatEncrypted {
		return b.KeyspacesID == keyspacesID(now)
	}
	return slices.EqualFunc(b.Keyspaces, now, Keyspace.equal)
}

// readKeyspaces returns the keyspaces of a cluster, nil if it has none.
func readKeyspaces(ctx context.Context, c *client.Client) (out []Keyspace, err error) {
	var all []client.Keyspace
	err = bulk.Patiently(ctx, func() error {
		all, err = c.Keyspaces(ctx)
		return err
	})
	if err != nil && client.CodeOf(err) != "no_route" { // a node of a release without keyspaces
		return nil, fmt.Errorf("read the keyspaces: %w", err)
	}
	for _, k := range all {
		if k.Stage == stageLoading || k.Stage == stageOpen || k.Stage == stageDropping {
			out = append(out, Keyspace{k.Name, api.DecodeBytes(k.Prefix, k.PrefixB64), k.Stage, k.QuotaBytes, k.DefaultTTL, k.History, k.Shard})
		}
	}
	return out, nil
}

// checkKeyspaces returns errKeyspacesChanged unless a cluster still has the given keyspaces.
func checkKeyspaces(ctx context.Context, c *client.Client, want []Keyspace) error {
	now, err := readKeyspaces(ctx, c)
	if err == nil && !slices.EqualFunc(now, want, Keyspace.equal) {
		return errKeyspacesChanged
	}
	return err
}

func (k Keyspace) equal(o Keyspace) bool {
	return k.Name == o.Name && string(k.Prefix) == string(o.Prefix) && k.Stage == o.Stage && k.QuotaBytes == o.QuotaBytes &&
		k.DefaultTTL == o.DefaultTTL && k.History == o.History
}

// loading is a keyspace of the backup during a restore.
type loading struct {
	Keyspace
	loader *bulk.Loader // nil if its keys are left out
}

// planKeyspaces decides what happens to each keyspace of the backup. It changes nothing.
func (r *restorer) planKeyspaces(ctx context.Context, c *client.Client, all []Keyspace) error {
	if len(all) == 0 {
		return nil
	}
	existing, err := readKeyspaces(ctx, c)
	if err != nil {
		return err
	}
	for _, k := range all {
		l, prefix := loading{Keyspace: k}, string(k.Prefix)
		i := slices.IndexFunc(existing, func(e Keyspace) bool { return e.Name == k.Name })
		same := i >= 0 && string(existing[i].Prefix) == prefix
		switch {
		case k.Stage == stageDropping:
		case len(r.order.Prefix) > len(prefix) && strings.HasPrefix(r.order.Prefix, prefix):
			return fmt.Errorf("keyspace %s is restored as a whole: use --prefix %q", k.Name, prefix)
		case !strings.HasPrefix(prefix, r.order.Prefix):
		case same && existing[i].Stage == stageOpen && r.order.Existing == bulk.Keep: // an interrupted restore may have opened it
			r.keyspacesKept++
		case i >= 0 && (!same || existing[i].Stage != stageLoading):
			return fmt.Errorf("the cluster has a keyspace %[1]s already: leave it out with --prefix, "+
				"or delete it and all its keys with 'quorate keyspaces drop %[1]s'", k.Name)
		default:
			l.loader = &bulk.Loader{Client: c, Keyspace: k.Name}
			if i >= 0 && !slices.Contains(loadingQuotas, existing[i].QuotaBytes) { // an operator may have raised it
				l.QuotaBytes = max(l.QuotaBytes, existing[i].QuotaBytes)
			}
		}
		r.keyspaces = append(r.keyspaces, l)
	}
	return nil
}

// createKeyspaces creates the keyspaces that are to be loaded.
func (r *restorer) createKeyspaces(ctx context.Context, c *client.Client) error {
	for _, k := range r.keyspaces {
		if k.loader == nil {
			continue
		}
		var err error
		for _, quota := range loadingQuotas {
			if quota < k.QuotaBytes {
				break // the keyspace could not be opened after the load
			}
			order := client.KeyspaceOrder{PrefixB64: k.Prefix, Stage: stageLoading, QuotaBytes: &quota, DefaultTTL: &k.DefaultTTL, History: &k.History}
			var e *client.Error
			if err = setKeyspace(ctx, c, k.Name, order); !errors.As(err, &e) || e.Retryable {
				break
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func setKeyspace(ctx context.Context, c *client.Client, name string, order client.KeyspaceOrder) error {
	return bulk.Patiently(ctx, func() error {
		if _, err := c.SetKeyspace(ctx, name, order); err != nil {
			return fmt.Errorf("keyspace %s: %w", name, err)
		}
		return nil
	})
}

// keyspaceOf returns the keyspace that a key belongs to, nil if there is none.
func (r *restorer) keyspaceOf(key string) *loading {
	for i := range r.keyspaces {
		if k := &r.keyspaces[i]; strings.HasPrefix(key, string(k.Prefix)) {
			return k
		}
	}
	return nil
}

// load passes a key of the backup on to its keyspace. op is the put that would restore it elsewhere.
func (k *loading) load(ctx context.Context, l *line, op client.Op) error {
	if k.loader == nil {
		return nil
	}
	// Changes that an earlier release has archived have no revisions. A keyspace that was loaded at the
	// highest revision has counted beyond it.
	loadable := func(n int64) int64 { return min(max(n, 1), kv.RevisionMax) }
	return k.loader.Add(ctx, client.LoadedKey{
		Key: []byte(op.Key), Value: op.Value, ContentType: op.ContentType, TTL: kv.Duration(op.TTL), Lease: l.Lease, LeaseTTL: l.LeaseTTL,
		Revision: loadable(l.Revision), CreateRevision: loadable(l.CreateRevision), Writes: loadable(l.Writes),
	})
}

// openKeyspaces completes the loaded keyspaces, and gives them the stage and the quota of the backup.
func (r *restorer) openKeyspaces(ctx context.Context, c *client.Client, out *Restored) error {
	for _, k := range r.keyspaces {
		if k.loader == nil {
			continue
		}
		err := k.loader.Flush(ctx)
		out.Written += k.loader.Loaded
		if err != nil {
			return fmt.Errorf("keyspace %s: %w", k.Name, err)
		}
		n, err := count(ctx, c, string(k.Prefix))
		if err != nil {
			return err
		}
		if n > k.loader.Loaded {
			return fmt.Errorf("keyspace %[1]s has keys from another restore or import: run 'quorate keyspaces drop %[1]s', then restore again", k.Name)
		}
		if err := setKeyspace(ctx, c, k.Name, client.KeyspaceOrder{Stage: k.Stage, QuotaBytes: &k.QuotaBytes}); err != nil {
			return err
		}
		out.Keyspaces++
	}
	return nil
}
