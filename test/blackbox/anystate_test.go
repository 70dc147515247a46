//go:build blackbox

package blackbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/backup"
	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// TestAnyStateIsRestored changes a cluster at random, in rounds. Each round ends with a backup, a
// follower's visit, both or neither. Each round's keys are restored exactly if that moment verifies. The
// last state always does, and is restored with its keyspaces and rules.
func TestAnyStateIsRestored(t *testing.T) {
	t.Parallel()
	_, seed := seeded(t)
	for i := range sample.Size(t, 1) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			u := newUser(t, rand.New(rand.NewPCG(seed, uint64(i))))
			if u.IntN(2) == 0 {
				u.encrypt()
			}
			u.follow()
			var states []state
			for round := range 4 {
				u.changeKeyspaces(round)
				for range 60 {
					u.changeKey()
				}
				states = append(states, u.mark())
				if u.IntN(2) == 0 {
					u.backUp()
				}
				if u.IntN(3) > 0 || round == 3 {
					u.follow()
				}
			}
			for _, s := range states {
				u.restore(s, false)
			}
			u.restore(u.stateOf(u.db), true)
		})
	}
}

// The quota is below the size, and the follower was away while the keyspace was created.
func TestKeyspaceThatAFollowerMissed(t *testing.T) {
	t.Parallel()
	for _, encrypted := range []bool{false, true} {
		t.Run(fmt.Sprint("encrypted=", encrypted), func(t *testing.T) {
			t.Parallel()
			u := newUser(t, nil)
			if encrypted {
				u.encrypt()
			}
			u.missKeyspace()
		})
	}
}

func (u *user) missKeyspace() {
	t := u.t
	u.follow()
	u.mark()
	u.follow()
	u.must(u.db.SetKeyspace(t.Context(), "app", client.KeyspaceOrder{}))
	lease, err := u.db.GrantLease(t.Context(), "app", time.Hour)
	u.must(lease, err)
	u.must(u.db.Put(t.Context(), "app/leader", []byte("me"), client.PutOptions{Lease: lease.ID}))
	u.must(u.db.SetKeyspace(t.Context(), "app", client.KeyspaceOrder{QuotaBytes: new(int64(1))}))
	missed := u.mark()
	u.mark() // or the backup would be of that very version
	u.backUp()
	u.follow()
	if b, err := backup.Open(t.Context(), u.target, missed.version); err == nil {
		t.Errorf("the changes lead to %s from a base with the keyspaces %v", missed.version, b.Keyspaces)
	}
	u.restore(u.stateOf(u.db), true)
}

// user changes a cluster and backs it up.
type user struct {
	*rand.Rand
	t      *testing.T
	db     *client.Client
	target backup.Target
	leases map[string][]int64 // by keyspace
	last   kv.Version         // of the latest mark

	recipients backup.Recipients
	identities backup.Identities
}

func newUser(t *testing.T, r *rand.Rand) *user {
	u := &user{Rand: r, t: t, db: harness.Start(t, harness.Shape{Nodes: 1, Shards: 1}).Admin(), leases: map[string][]int64{}}
	var err error
	u.target, err = backup.OpenTarget(t.TempDir(), os.Getenv)
	u.must(nil, err)
	return u
}

func (u *user) encrypt() {
	key, err := age.GenerateX25519Identity()
	u.must(key, err)
	u.identities = backup.Identities{key}
	u.recipients, err = backup.ParseRecipients(key.Recipient().String())
	u.must(nil, err)
}

func (u *user) must(_ any, err error) {
	u.t.Helper()
	if err != nil {
		u.t.Fatal(err)
	}
}

// try accepts that the cluster refuses a request, which then changes nothing.
func (u *user) try(_ any, err error) {
	u.t.Helper()
	if client.IsOutcomeUnknown(err) {
		u.t.Fatal(err)
	}
}

func oneOf[T any](u *user, all ...T) T { return all[u.IntN(len(all))] }

var anyPrefixes = map[string]string{"app": "app/", "last": "\xff", "odd": "o\x00/../"}

func (u *user) changeKeyspaces(round int) {
	ctx := u.t.Context()
	for range 4 - round {
		name := oneOf(u, "app", "last", "odd")
		prefix := anyPrefixes[name]
		switch _, err := u.db.Keyspace(ctx, name); {
		case client.IsNotFound(err):
			u.try(u.db.DeletePrefix(ctx, prefix))
			u.try(u.db.SetKeyspace(ctx, name, client.KeyspaceOrder{PrefixB64: []byte(prefix), Stage: oneOf(u, "open", "open", "loading")}))
			u.try(nil, u.db.LoadKeyspace(ctx, name, []client.LoadedKey{
				{Key: []byte(prefix + "loaded"), Revision: 1 << 60, CreateRevision: 3, Writes: 1 << 40, Lease: -1, LeaseTTL: kv.Duration(kv.LeaseTTLMax)},
			}, 0))
		case u.IntN(4) == 0:
			u.try(u.db.DropKeyspace(ctx, name))
			harness.Eventually(u.t, "the drop ends", func(ctx context.Context) error {
				if _, err := u.db.Keyspace(ctx, name); !client.IsNotFound(err) {
					return errors.Join(errors.New("the keyspace is listed"), err)
				}
				return nil
			})
		default:
			u.try(u.db.SetKeyspace(ctx, name, client.KeyspaceOrder{
				Stage: oneOf(u, "", "open"), QuotaBytes: new(oneOf[int64](u, 1, 100, kv.LargeQuotaBytesMax)),
				DefaultTTL: new(kv.Duration(oneOf(u, 0, time.Hour, kv.TTLMax))), History: new(kv.Duration(oneOf(u, 0, kv.HistoryMax))),
			}))
		}
		if u.IntN(3) == 0 {
			u.try(nil, u.db.SetRule(ctx, client.Rule{Name: name, Prefix: prefix, Copies: 1}))
		} else if u.IntN(3) == 0 {
			u.try(nil, u.db.DeleteRule(ctx, name))
		}
	}
}

func (u *user) changeKey() {
	ctx, name := u.t.Context(), oneOf(u, "app", "last", "odd", "")
	prefix := cmp.Or(anyPrefixes[name], "plain/")
	key := prefix + oneOf(u, "", "a", "b", "..", "%2F?#", "\x00\xff", strings.Repeat("\xff", kv.KeyBytesMax-len(prefix)))
	ttl, lease := oneOf(u, 0, 0, time.Hour, kv.TTLMax), oneOf(u, append(u.leases[name], 0)...)
	put := client.Op{
		Kind: client.OpPut, Key: key, Value: []byte(oneOf(u, "", "7", "\x00\xfe", "é\u2028<")), TTL: ttl,
		ContentType: oneOf(u, "", "text/plain", " spaced ", "application/x-www-form-urlencoded"),
	}
	ops := []client.Op{put}
	switch u.IntN(12) {
	case 0:
		ops = []client.Op{client.DeleteOp(key)}
	case 1, 2:
		ops = []client.Op{client.TouchOp(key, ttl)}
	case 3:
		ops = []client.Op{client.AddOp(key, 1)}
	case 4:
		ops = append(ops, oneOf(u, client.TouchOp(key, 2*time.Hour), client.DeleteOp(key), client.PutOp(prefix+"b", nil)))
	case 5:
		if l, err := u.db.GrantLease(ctx, name, oneOf(u, time.Hour, kv.LeaseTTLMax)); err == nil {
			u.leases[name] = append(u.leases[name], l.ID)
		}
	case 6, 7:
		ops[0].TTL, ops[0].Lease = 0, lease
	case 8:
		if u.IntN(3) == 0 {
			u.try(u.db.RevokeLease(ctx, name, lease))
		}
	case 9:
		if u.IntN(4) == 0 {
			ops[0].Value = []byte(strings.Repeat("\xfe", 1<<20+1))
		}
	}
	u.try(u.db.Txn(ctx, client.Txn{Then: ops}))
}

// state is what a backup holds of a cluster.
type state struct {
	version   kv.Version
	items     []client.Item
	keyspaces []client.Keyspace
	rules     []client.Rule
}

// mark writes a key, and returns the state at its version.
func (u *user) mark() state {
	put, err := u.db.Put(u.t.Context(), "mark", nil, client.PutOptions{})
	u.must(put, err)
	u.last = put.Version
	s := u.stateOf(u.db)
	s.version = put.Version
	return s
}

func (u *user) stateOf(db *client.Client) (s state) {
	var err error
	s.items = itemsWithoutVersions(u.t, db)
	s.keyspaces, err = db.Keyspaces(u.t.Context())
	u.must(nil, err)
	for i := range s.keyspaces {
		s.keyspaces[i].Shard, s.keyspaces[i].Operation = 0, 0
	}
	s.rules, err = db.Rules(u.t.Context())
	u.must(nil, err)
	return s
}

func (u *user) backUp() {
	u.must(backup.WriteFor(u.t.Context(), u.db, u.target, u.recipients, &backup.Progress{}))
}

// follow runs a follower until the target has everything up to a new mark.
func (u *user) follow() {
	u.mark()
	ctx, cancel := context.WithCancel(u.t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- backup.Follow(ctx, u.db, u.target, backup.Following{Recipients: u.recipients, Log: func(string) {}})
	}()
	defer func() {
		cancel()
		u.t.Log("following ended:", <-ended)
	}()
	harness.Eventually(u.t, "the follower catches up", func(ctx context.Context) error {
		b, err := backup.Open(ctx, u.target, 0)
		if err == nil && (b.Through < u.last || b.Gap != 0) {
			err = fmt.Errorf("the backup ends at %s", b.Through)
		}
		return err
	})
}

// restore restores a state into a new cluster and compares the two.
func (u *user) restore(want state, latest bool) {
	ctx := u.t.Context()
	b, err := backup.Open(ctx, u.target, want.version)
	if err == nil {
		u.must(nil, b.Unlock(ctx, u.identities))
		err = b.Verify(ctx, &backup.Progress{})
	}
	if err != nil && !latest {
		u.t.Logf("refused: %v", err)
		return
	}
	u.must(b, err)
	u.t.Run("restore", func(t *testing.T) {
		db := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1}).Admin()
		began := time.Now()
		if _, err := b.Restore(ctx, db, backup.Order{}, &backup.Progress{}); err != nil {
			t.Fatal(err)
		}
		got := u.stateOf(db)
		// A restore sends what is left of a TTL, so the key expires later by the time that this takes.
		slack := time.Since(began) + time.Second
		if !slices.EqualFunc(got.items, want.items, func(a, b client.Item) bool {
			if a.Expires.Sub(b.Expires).Abs() < slack {
				a.Expires = b.Expires
			}
			return reflect.DeepEqual(a, b)
		}) {
			t.Errorf("restored %.40v\nwant     %.40v", got.items, want.items)
		}
		// A follower only samples these, so it misses a change that is undone.
		if !latest {
			return
		}
		if !reflect.DeepEqual(got.keyspaces, want.keyspaces) {
			t.Errorf("restored the keyspaces %+v\nwant %+v", got.keyspaces, want.keyspaces)
		}
		if !reflect.DeepEqual(got.rules, want.rules) {
			t.Errorf("restored the rules %+v\nwant %+v", got.rules, want.rules)
		}
	})
}
