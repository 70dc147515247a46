package backup

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

const (
	// changesEvery is how often changes are written, if there are any.
	changesEvery = 10 * time.Second
	// quietEvery is how often a file says that there were none.
	quietEvery = time.Minute
)

// Following describes how to follow a cluster.
type Following struct {
	BaseEvery  time.Duration // a new base after this time; 0 = only if one is needed
	Keep       Retention     // applied after each new base
	Recipients Recipients    // who can read the files; a new base is written if they have changed
	// Log is called with a line of text when something happens that an operator may want to know.
	Log func(string)

	every time.Duration    // how often changes are written; tests write more often
	now   func() time.Time // the clock with which versions are compared
}

// Follow writes all changes of a cluster to a target until ctx ends, and a base if there is none
// that they join. It continues where the changes in the target end. If the cluster no longer has
// those that come next, or its keyspaces change, Follow writes another base. If another cluster takes
// its place, Follow fails.
//
// Several may follow into one target: each writes files that are complete.
func Follow(ctx context.Context, c *client.Client, t Target, o Following) error {
	cluster, err := c.Cluster(ctx)
	if err != nil {
		return err
	}
	if o.every == 0 {
		o.every = changesEvery
	}
	if o.now == nil {
		o.now = time.Now
	}
	o.Keep.Cluster = cluster.ID
	f := &follower{client: c, target: t, cluster: cluster.ID, Following: o}
	if err := f.resume(ctx); err != nil {
		return err
	}
	if f.since != 0 {
		f.Log("continuing after " + moment(f.since))
	}
	for {
		err := f.run(ctx)
		why := "the cluster no longer has the changes after " + moment(f.since)
		if errors.Is(err, errKeyspacesChanged) {
			why = "the keyspaces have changed after " + moment(f.since)
		} else if client.CodeOf(err) != kv.CodeCursorExpired {
			return err
		}
		if err := checkCluster(ctx, c, f.cluster); err != nil {
			return err
		}
		f.Log(why + ": beginning again with all keys")
		f.since = 0
		f.based.Store(0)
	}
}

type follower struct {
	Following
	client  *client.Client
	target  Target
	cluster string

	since kv.Version    // the changes up to it are in the target; 0 = begin now
	based atomic.Uint64 // the version of the newest base that they join; 0 = there is none
	noted time.Time     // when the cluster was last told that it has a backup

	out     *packer    // the changes above since, up to through
	through kv.Version // of archive
	written time.Time  // when since was last changed

	rules      []client.Rule // of the cluster, when catchUp began; of archive
	savedRules []client.Rule // in the target; of archive
	// hadRules is set once the target has rules. From then on all files list them, even if none is left.
	hadRules atomic.Bool

	keyspaces []Keyspace // of the base that the changes join
}

// resume finds out where the changes in the target end, and whether a base is needed.
func (f *follower) resume(ctx context.Context) error {
	c, err := readCatalog(ctx, f.target)
	if err != nil {
		return err
	}
	if err := keepEncrypted(ctx, f.target, f.cluster, f.Recipients); err != nil {
		return err
	}
	if err := c.unreadableError(); err != nil {
		f.Log(err.Error())
	}
	if note := Others(c.bases, f.cluster); note != "" {
		f.Log(note)
	}
	if f.keyspaces, err = readKeyspaces(ctx, f.client); err != nil {
		return err
	}
	for _, b := range slices.Backward(c.of(f.cluster)) {
		if !b.hasKeyspaces(f.keyspaces) { // its changes must not lead across the change of a keyspace
			if f.since == 0 {
				f.Log("the keyspaces have changed after " + moment(b.Version) + ": beginning again with all keys")
			}
			break
		}
		if b.follow(c.changes, 0); f.since == 0 {
			f.since = b.Version
			f.noteRules(header{Format: b.Format, Rules: b.Rules})
			if b.RecipientsID == f.Recipients.id && b.checkEncryption() == nil {
				f.based.Store(uint64(b.Version))
			}
		}
		if len(b.changes) > 0 {
			return f.continueAfter(ctx, b)
		}
	}
	return nil
}

// continueAfter resumes at the end of a backup's changes, unless their last file is incomplete.
func (f *follower) continueAfter(ctx context.Context, b *Backup) error {
	f.since = b.Through
	last := b.parts()[len(b.Files)+len(b.changes)-1]
	data, err := b.fetch(ctx, last)
	if err == nil && !last.encrypted() { // lines that cannot be read are for Verify to report
		h, _ := last.unpack(data, func(*line) error { return nil })
		f.noteRules(h)
	}
	if errors.Is(err, errDamaged) || errors.Is(err, errMissing) { // an interrupted Put has left it, or another writer removes it
		f.Log(err.Error())
		f.since, err = last.after, f.target.Delete(ctx, last.path)
	}
	return err
}

// noteRules records the rules of a file that is in the target.
func (f *follower) noteRules(h header) {
	if h.Format >= formatRules {
		f.savedRules = h.Rules
		f.hadRules.Store(true)
	}
}

// run follows until there is an error. Changes are archived while a base is written, so that no
// moment after it is missing.
func (f *follower) run(ctx context.Context) (err error) {
	if f.since == 0 {
		if f.keyspaces, err = readKeyspaces(ctx, f.client); err != nil {
			return err
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	began := make(chan struct{})
	group.Go(func() error { return f.archive(ctx, sync.OnceFunc(func() { close(began) })) })
	group.Go(func() error {
		select {
		case <-began:
			return f.writeBases(ctx)
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	return group.Wait()
}

// archive writes changes. It calls began when it is certain to get all from now on. A watch over many
// shards costs their writers something as long as it lasts, so it gets all changes at intervals.
func (f *follower) archive(ctx context.Context, began func()) error {
	f.out, f.through, f.written = newPacker(), f.since, time.Now()
	for {
		next := time.After(f.every)
		if err := f.catchUp(ctx, began); err != nil {
			return err
		}
		select {
		case <-next:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// catchUp writes the changes up to now. If clocks differ, it may take longer, and writes later ones too.
func (f *follower) catchUp(ctx context.Context, began func()) (err error) {
	if f.rules, err = readRules(ctx, f.client); err != nil {
		return err
	}
	if err := checkKeyspaces(ctx, f.client, f.keyspaces); err != nil {
		return err
	}
	now, marks := f.now(), 0
	for e, err := range f.client.Watch(ctx, client.Watch{Since: f.through, Cluster: f.cluster, Touches: true}) {
		if err != nil {
			return err
		}
		if e.Cluster != "" && e.Cluster != f.cluster {
			return replaced(f.cluster, e.Cluster)
		}
		delayed := e.Waiting != "" // such a mark says that the watch is not current
		if f.since == 0 && delayed {
			continue
		} else if f.since == 0 {
			f.since = e.Version
		}
		began()
		if e.Type != client.EventMark {
			if err := f.out.add(lineOfChange(&e), &e.Item); err != nil {
				return err
			}
		} else if !delayed {
			marks++
		}
		if e.More {
			continue
		}
		f.through = e.Version
		// The first mark is where the watch begins. A time in the future does not show how far it has come.
		at := e.Version.Time()
		done := marks > 1 || !at.Before(now) && at.Sub(f.now()) < time.Second
		age := time.Since(f.written)
		due := done || age >= f.every
		if f.out.full() || due && (f.out.keys > 0 || !reflect.DeepEqual(f.rules, f.savedRules)) || age >= quietEvery {
			if err := f.put(ctx); err != nil {
				return err
			}
		}
		if done {
			return nil
		}
	}
	return ctx.Err()
}

// put writes a file with the changes up to f.through.
func (f *follower) put(ctx context.Context) error {
	if f.through == f.since {
		return nil
	}
	if err := checkCluster(ctx, f.client, f.cluster); err != nil {
		return err
	}
	if err := checkKeyspaces(ctx, f.client, f.keyspaces); err != nil {
		return err
	}
	h := header{Format: formatKeys}
	if !f.Recipients.none() {
		h = header{Format: formatEncrypted, Rules: f.rules, Cluster: f.cluster, From: f.since, To: f.through, Keyspaces: f.keyspaces}
	} else if f.rules != nil || f.keyspaces != nil || f.hadRules.Load() {
		h = header{Format: formatRules, Rules: f.rules}
	}
	data, err := f.out.finishChanges(h)
	if err == nil {
		data, err = f.Recipients.encrypt(data)
	}
	if err != nil {
		return err
	}
	name := changesDir + "/" + changesName(f.since, f.through, f.cluster, data) + f.Recipients.ext()
	if err := f.target.Put(ctx, name, data); err != nil {
		return errors.Join(err, f.target.Delete(ctx, name))
	}
	f.out, f.since, f.written = newPacker(), f.through, time.Now()
	f.noteRules(h)
	f.note(ctx)
	return nil
}

// note tells the cluster that it has a backup, for the setting backup_every.
func (f *follower) note(ctx context.Context) {
	if f.based.Load() == 0 || time.Since(f.noted) < quietEvery {
		return
	}
	f.noted = time.Now()
	if err := f.client.NoteBackup(ctx); err != nil {
		f.Log(fmt.Sprintf("the cluster does not know of this backup, and may report that it is missing: %v", err))
	}
}

// writeBases writes a base whenever one is due.
func (f *follower) writeBases(ctx context.Context) error {
	for {
		if based := kv.Version(f.based.Load()); based != 0 {
			if f.BaseEvery == 0 {
				return nil
			}
			select {
			case <-time.After(min(based.Time().Add(f.BaseEvery).Sub(f.now()), f.BaseEvery)): // the cluster's time may be ahead
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		f.Log("backing up all keys")
		b, err := writeBase(ctx, f.client, f.cluster, f.target, f.Recipients, &Progress{})
		if err != nil {
			return err
		}
		if b.Format == formatRules {
			f.hadRules.Store(true)
		}
		f.based.Store(uint64(b.Version))
		f.Log(fmt.Sprintf("backed up %d keys as of %s", b.Keys, moment(b.Version)))
		if err := Prune(ctx, f.target, f.Keep); err != nil {
			f.Log(fmt.Sprintf("older backups were not removed: %v", err))
		}
	}
}
