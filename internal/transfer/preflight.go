package transfer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

// preflight finds out, before anything is written, whether the cluster would refuse a part of a file.
type preflight struct {
	file     *File
	client   *client.Client
	existing bulk.Existing

	policy    *access.Policy // nil if all keys of the file may be written, or if that is unknown
	keyspaces []*space       // that may get keys
	blind     bool           // keys may go to a keyspace that the token may not see
}

// space is a keyspace during a preflight.
type space struct {
	client.Keyspace
	prefix string
	added  int64 // bytes of the file's keys and values in it
}

// newPreflight asks the cluster about the token and the keyspaces. The result can be used after an
// error too, and then checks less.
func newPreflight(ctx context.Context, c *client.Client, f *File, e bulk.Existing) (*preflight, error) {
	p := &preflight{file: f, client: c, existing: e}
	if token, err := c.OwnToken(ctx); err == nil && !token.Root { // a cluster that needs no token has none
		var grants []kv.Grant
		for _, g := range token.Grants {
			grants = append(grants, kv.Grant{Role: g.Role, Prefix: []byte(g.Prefix), Deny: g.Deny})
		}
		all := access.Op{Act: access.Write, Ranged: true, Key: []byte(f.low), End: []byte(f.high + "\x00")}
		policy := access.NewPolicy(grants)
		if p.blind = !policy.Allows(access.Op{Act: access.View}); !policy.Allows(all) {
			p.policy = policy
		}
	}
	all, err := c.Keyspaces(ctx)
	if err != nil && client.CodeOf(err) != "no_route" { // a node of a release without keyspaces
		return p, fmt.Errorf("read the keyspaces: %w", err)
	}
	for _, k := range all {
		prefix := string(k.PrefixB64)
		if k.Prefix != nil {
			prefix = *k.Prefix
		}
		if prefix <= f.high && (prefix >= f.low || strings.HasPrefix(f.low, prefix)) {
			p.keyspaces = append(p.keyspaces, &space{Keyspace: k, prefix: prefix})
			p.blind = p.blind && (!strings.HasPrefix(f.low, prefix) || !strings.HasPrefix(f.high, prefix))
		}
	}
	return p, nil
}

// check returns an error if the token, a keyspace's stage or its quota would stop the import.
func (p *preflight) check(ctx context.Context) error {
	if p.policy == nil && len(p.keyspaces) == 0 {
		return nil
	}
	err := p.file.readLive(ctx, func(r *record) error {
		if op := (access.Op{Act: access.Write, Key: []byte(r.key)}); p.policy != nil && !p.policy.Allows(op) {
			return refusal(kv.CodeForbidden, "line %d needs %s", r.line, op.Needs())
		}
		for _, k := range p.keyspaces {
			if strings.HasPrefix(r.key, k.prefix) {
				k.added += r.size()
			}
		}
		return nil
	})
	for _, k := range p.keyspaces {
		if err == nil && k.added > 0 {
			err = p.checkKeyspace(ctx, k)
		}
	}
	return err
}

// refusal returns the error that the cluster would return later, so that the exit code is the same.
func refusal(code kv.Code, format string, args ...any) error {
	return &client.Error{Code: code, Outcome: kv.OutcomeNotApplied, Detail: fmt.Sprintf(format, args...)}
}

// size returns what a record counts towards a quota.
func (r *record) size() int64 { return int64(len(r.key) + len(r.value)) }

func (p *preflight) checkKeyspace(ctx context.Context, k *space) error {
	if k.Stage == "loading" || k.Stage == "dropping" {
		return refusal(kv.CodeConflict, "keyspace %s is %s, and accepts no writes", k.Name, k.Stage)
	}
	now, err := p.client.Keyspace(ctx, k.Name)
	if err != nil {
		return fmt.Errorf("keyspace %s: %w", k.Name, err)
	}
	var used int64 // a lower bound, if the shard has not answered in time
	if now.Usage != nil {
		used = now.Usage.Bytes
	}
	if used+k.added <= now.QuotaBytes {
		return nil
	}
	// Keys that exist may take less. A put is refused only if it adds bytes.
	size, most := used, int64(0)
	err = p.file.compare(ctx, p.client, k.prefix, &bulk.Progress{}, func(r *record, old *client.Item) error {
		growth := r.size()
		if old != nil && p.existing != bulk.Replace {
			return nil
		} else if old != nil {
			growth -= int64(len(r.key) + len(old.Value))
		}
		if size += growth; growth > 0 {
			most = max(most, size)
		}
		return nil
	})
	if err == nil && most > now.QuotaBytes {
		return refusal(kv.CodeStorageFull, "keyspace %[1]s would need %[2]d bytes, and its quota is %[3]d: raise it with 'quorate keyspaces set %[1]s --quota SIZE', or delete keys",
			k.Name, most, now.QuotaBytes)
	}
	return err
}

// noVersion is a version that no key has: versions begin at the time of the cluster's first write.
const noVersion = kv.Version(1)

// probe sends a put whose condition is false to each shard that gets keys. It changes nothing, but fails
// like any other if the shard has no majority or its disks are full. A token that may not list the
// shards probes those of the first and the last key. probe returns the number of live records.
func (p *preflight) probe(ctx context.Context) (live int64, err error) {
	starts := []string{p.file.low + "\x00", p.file.high}
	shards, _ := p.client.Shards(ctx)
	for i := range shards {
		starts = append(starts, shards[i].Start)
	}
	slices.Sort(starts)
	keys := map[int]string{}
	err = p.file.readLive(ctx, func(r *record) error {
		live++
		keys[sort.Search(len(starts), func(i int) bool { return starts[i] > r.key })] = r.key
		return nil
	})
	if err != nil {
		return 0, err
	}
	for batch := range slices.Chunk(slices.Sorted(maps.Values(keys)), probesAtOnce) {
		ops := make([]client.Op, len(batch))
		for i, key := range batch {
			ops[i] = client.Op{Kind: client.OpPut, Key: key, IfMatch: noVersion}
		}
		results, err := p.client.Batch(ctx, ops)
		for i := 0; err == nil && i < len(results); i++ {
			if !client.IsConditionFailed(results[i].Err) {
				err = results[i].Err
			}
		}
		if client.IsOutcomeUnknown(err) { // which does not matter here
			return 0, refusal(kv.CodeUnavailable, "a shard has not confirmed a trial write in time; 'quorate problems' may show why")
		} else if err != nil {
			return 0, err
		}
	}
	return live, nil
}

// probesAtOnce keeps a request of the longest keys small.
const probesAtOnce = 100
