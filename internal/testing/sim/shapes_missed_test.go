package sim

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement"
)

// A node is cut off while a shard is split, until its replica of the parent needs a snapshot. It
// never sees the split, and must get its replica of the child nevertheless.
func TestSplitThatOneNodeDoesNotSee(t *testing.T) {
	inCluster(t, func(t *testing.T, c *Cluster, a *adders) {
		_, followers := (&stage{c, nil}).leader()
		late := followers[0]
		c.net.Isolate(late.ID(), true)
		err := eventually(func(ctx context.Context) error {
			_, err := followers[1].server().Control().Split(ctx, onlyShard, []byte("m"))
			return err
		})
		if err != nil {
			t.Error(err)
			return
		}
		child := kv.ShardID(0)
		err = eventually(func(context.Context) error {
			for _, s := range followers[1].server().Meta().State().Shards() {
				if id := kv.ShardID(s.Current.Shard); id != onlyShard && s.Current.Generation > 0 {
					child = id
				}
			}
			if _, ok := followers[1].server().Host().Replica(child); !ok {
				return errors.New("no child yet")
			}
			return nil
		})
		if err != nil {
			t.Error(err)
			return
		}
		// Until no log contains the split.
		filler := &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_PUT, Key: []byte("filler"), Value: []byte("x")}}}
		for range 1200 {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			_, err := followers[1].server().Router().Txn(ctx, filler, nil)
			cancel()
			if err != nil {
				t.Error(err)
				return
			}
		}
		time.Sleep(5 * time.Second) // the host truncates logs once a second
		before := c.installs()
		c.net.SetAll(c.calm())
		err = eventually(func(context.Context) error {
			r, ok := late.server().Host().Replica(child)
			if !ok || r.Status().AppliedIndex == 0 {
				return fmt.Errorf("%s has no replica of shard %s\n%s", late.name, child, c.describe())
			}
			return nil
		})
		if err == nil {
			err = c.hold(onlyShard, child)
		}
		if err == nil {
			err = eventually(func(context.Context) error {
				if c.installs() == before {
					return errors.New("no snapshot was installed: the split was seen")
				}
				return nil
			})
		}
		if err != nil {
			t.Error(err)
		}
		a.finish(t)
	})
}

// A merge that was carried out cannot be refused any more: its right shard would be allowed to go on.
func TestRefusalAfterTheMerge(t *testing.T) {
	inCluster(t, func(t *testing.T, c *Cluster, a *adders) {
		err := split(c, placement.SplitOrder{Key: []byte("m")})
		left := descriptorOf(c, onlyShard).Generation
		if err == nil {
			err = merge(c, childShard)
		}
		if err != nil {
			t.Error(err)
			return
		}
		err = at(c, onlyShard, func(ctx context.Context, a placement.Actions) error {
			if code := kv.CodeOf(a.RefuseAbsorb(ctx, onlyShard, left)); code != kv.CodeConflict {
				return fmt.Errorf("got %q, want %q", code, kv.CodeConflict)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
		a.finish(t)
	})
}
