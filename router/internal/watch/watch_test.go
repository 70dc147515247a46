package watch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

// busyCluster has a shard below "g", one from "n" on, and one between them. Each has a change of 10,000
// bytes at every version up to last.
type busyCluster struct {
	last kv.Version
	down string // the first key of a shard that does not respond
}

const valueBytes = 10_000

var threeShards = []*kvpb.ShardDescriptor{
	{Shard: 2, End: []byte("g")}, {Shard: 3, Start: []byte("g"), End: []byte("n")}, {Shard: 4, Start: []byte("n")},
}

func (*busyCluster) Lookup([]byte) (*kvpb.ShardDescriptor, bool)          { return nil, false }
func (*busyCluster) Overlapping(_, _ []byte) []*kvpb.ShardDescriptor      { return threeShards }
func (*busyCluster) CloseShard(context.Context, []byte, kv.Version) error { return nil }

func (*busyCluster) Begin(_ context.Context, req kv.WatchRequest) (since, feed kv.Version, err error) {
	return req.Since, req.Since, nil
}

func (c *busyCluster) Tail(ctx context.Context, msg *routerpb.ForwardTail) (*kvpb.ReadResponse, error) {
	t := msg.Tail
	if c.down != "" && string(t.Start) == c.down {
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "no leader")
	}
	resp := &kvpb.ReadResponse{Through: t.After}
	for size := 0; resp.Through < uint64(c.last) && size < int(t.LimitBytes); size += valueBytes {
		resp.Through++
		resp.Changes = append(resp.Changes, &kvpb.Change{Item: &kvpb.Item{Key: t.Start, Version: resp.Through, Value: make([]byte, valueBytes)}})
	}
	if len(resp.Changes) == 0 {
		task.Pause(ctx, time.Duration(msg.WaitUs)*time.Microsecond)
	}
	return resp, nil
}

func newFeeds(t *testing.T, c Cluster) *Feeds {
	return NewFeeds(Options{Cluster: c, Backoff: time.Second, Start: func(run func(context.Context)) bool {
		go run(t.Context())
		return true
	}})
}

// While one shard has no leader, a feed must not collect the changes of the others.
func TestFeedHoldsLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		f := &feed{bytes: feedBytes}
		err := newFeeds(t, &busyCluster{last: 200, down: "n"}).runFeed(ctx, f, []kv.Span{{}}, func(kv.Changes) bool { return true })
		if err != context.DeadlineExceeded {
			t.Error(err)
		}
		for _, s := range f.sources[:2] {
			if most := feedBytes/len(f.sources) + 4*valueBytes; s.bytes == 0 || s.bytes > most {
				t.Errorf("%q to %q: %d bytes are held, want 1 to %d", s.start, s.end, s.bytes, most)
			}
		}
	})
}

// The window of a shared feed moves on without a watch that does not read.
func TestWindowIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, req := newFeeds(t, &busyCluster{last: 200}), kv.WatchRequest{Spans: []kv.Span{{}}}
		s := fs.joinFeed(req, 0)
		time.Sleep(time.Minute)
		fs.leaveFeed(req, s)
		if s.through != 200 || s.from == 0 || s.bytes > (windowShares+2)*feedBytes {
			t.Errorf("the window holds %d bytes from %d through %d", s.bytes, s.from, s.through)
		}
	})
}
