package etcdapi

import (
	"slices"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	// countEvery is how often the port has the keys counted.
	countEvery = 2 * time.Second
	// The first count reads all of the keyspace. It does so in slices of about countSliceBytes and at
	// least countSliceKeys, so that no single read takes long.
	countSliceBytes = 32 << 20
	countSliceKeys  = 256
)

// keepCounts has this node's replica count the keys, until Shutdown. The replica remembers the counts of
// ranges, and then only follows the changes. So the first page of a list need not walk all the others.
func (s *Server) keepCounts() {
	for counted := int64(0); task.Pause(s.life, countEvery); {
		info, ok := s.opts.Find(s.opts.Keyspace)
		if !ok || s.opts.Leader(info.Shard) == 0 {
			continue
		}
		now, err := s.readStatus(s.life, info.Prefix, kv.ReadOptions{Consistency: kv.Stale})
		k := now.Keyspace
		if err != nil || k.Revision == counted {
			continue
		}
		slice := int64(0)
		if counted == 0 && k.LiveBytes > countSliceBytes {
			slice = min(max(k.Keys*countSliceBytes/k.LiveBytes, countSliceKeys), kv.ScanItemsMax)
		}
		if _, err := s.countKeys(info, uint32(slice)); err == nil {
			counted = k.Revision
		}
	}
}

// countKeys counts the keys of a keyspace, so many at a time, or all at once if that is 0. It rests
// between slices for as long as each took.
func (s *Server) countKeys(info kv.KeyspaceInfo, slice uint32) (keys int64, err error) {
	read := func(req *kvpb.ReadRequest) (*kvpb.ReadResponse, error) {
		resp, _, err := s.opts.Gateway.ReadUnchecked(s.life, info.Prefix, req, kv.ReadOptions{Consistency: kv.Stale})
		return resp, err
	}
	from, end := append(slices.Clip(info.Prefix), 0), info.Span().End
	for {
		began, next := time.Now(), []byte(nil)
		if slice > 0 {
			page, err := read(&kvpb.ReadRequest{Scan: &kvpb.Scan{Start: from, End: end, Limit: slice, KeysOnly: true}})
			if err != nil {
				return 0, err
			}
			next = page.Resume
		}
		count := &kvpb.Count{Start: from, End: end}
		if len(next) > 0 {
			count.End = next
		}
		resp, err := read(&kvpb.ReadRequest{Count: count})
		if err != nil {
			return 0, err
		}
		if keys, from = keys+resp.Count, next; len(next) == 0 {
			return keys, nil
		}
		if !task.Pause(s.life, time.Since(began)) {
			return 0, s.life.Err()
		}
	}
}
