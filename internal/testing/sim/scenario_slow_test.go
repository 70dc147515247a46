package sim

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Each of these scenarios makes one cause of slowness, which the list of `quorate slow` must name. A scan
// over deleted keys takes no virtual time, so that cause is tested with real processes.
func init() {
	one := Config{Shards: 1, Groups: 1, SyncLag: time.Millisecond}
	distant := one
	distant.Zones, distant.Apart = 3, 150*time.Millisecond
	scenarios = append(scenarios,
		scenario{"slow-because-of-a-disk", one, slowByDisk},
		scenario{"slow-because-of-the-followers", one, slowByFollowers},
		scenario{"slow-because-of-a-distant-majority", distant, slowByDistance},
		scenario{"slow-because-of-a-hot-key", Config{Shards: 3, Groups: 1}, slowByHotKey},
		scenario{"slow-because-of-overload", one, slowByOverload},
		scenario{"slow-because-of-a-new-leader", one, slowByNewLeader},
	)
}

// timedPut writes keys in one transaction at a gateway, as an edge would.
func (s *stage) timedPut(gate *gateway.Gateway, keys ...string) {
	var req gateway.Request
	gate.Begin(context.Background(), &req, gateway.Info{Need: gateway.NeedKeys, Op: kv.ClientPut, Patient: true, Started: time.Now(), ID: timing.NewID()})
	defer req.End("", "")
	txn := &kvpb.Txn{}
	for _, key := range keys {
		txn.Then = append(txn.Then, &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: []byte(key)})
	}
	err := req.Admit("", nil)
	if err == nil {
		req.Start(0)
		_, err = req.Txn(txn, gateway.Write{})
	}
	s.expect(err)
}

// wantCause calls cause, and then asks a node for the slow requests of the cluster. There must be at least
// so many, and nine in ten must name the phase. It returns those.
func (s *stage) wantCause(at *Node, phase timing.Phase, least int, cause func()) (named []timing.Record) {
	began := time.Now()
	cause()
	list, err := through(at, 0, func(r *gateway.Request) (timing.List, error) { return r.SlowRequests(timing.Query{Since: began}), nil })
	s.expect(err)
	others := map[string]string{}
	for _, r := range list.Requests {
		if longest := r.Phases.Longest(); longest == phase {
			named = append(named, r)
		} else {
			others[longest.String()] = r.Phases.ServerTiming()
		}
	}
	if len(named) < least || 10*len(named) < 9*len(list.Requests) {
		s.watch.violation("%d of %d slow requests name the phase %s, want at least %d; others: %v", len(named), len(list.Requests), phase, least, others)
	}
	return named
}

// putThroughAll writes a key through each node at the same time.
func (s *stage) putThroughAll() {
	var wg sync.WaitGroup
	for _, n := range s.nodes {
		wg.Go(func() { s.timedPut(n.gate, "s00/slow") })
	}
	wg.Wait()
}

func slowByDisk(s *stage) {
	s.rest()
	leader, others := s.leader()
	leader.SlowDisk(300 * time.Millisecond)
	for _, r := range s.wantCause(others[0], timing.Sync, 3, s.putThroughAll) {
		if r.ServedBy != leader.ID() || r.Shard != onlyShard || string(r.Key) != "s00/slow" {
			s.watch.violation("the request does not name its key, shard and leader: %+v", r)
		}
	}
	// This is so slow that the node hands its shard over. The cause is still its disk.
	leader.SlowDisk(0)
	s.rest()
	leader, others = s.leader()
	leader.SlowDisk(1400 * time.Millisecond)
	for _, r := range s.wantCause(others[0], timing.Sync, 3, s.putThroughAll) {
		if r.ServedBy != leader.ID() {
			s.watch.violation("the request does not name the node with the slow disk: %+v", r)
		}
	}
}

func slowByFollowers(s *stage) {
	s.rest()
	leader, others := s.leader()
	for _, n := range others {
		n.SlowDisk(300 * time.Millisecond)
	}
	s.wantCause(leader, timing.Replicate, 3, s.putThroughAll)
}

func slowByDistance(s *stage) {
	s.rest()
	leader, others := s.leader()
	s.wantCause(others[0], timing.Distance, 5, func() {
		for range 5 {
			s.timedPut(leader.gate, "s00/slow")
		}
	})
}

func slowByHotKey(s *stage) {
	s.rest()
	for _, n := range s.nodes {
		n.SlowDisk(4 * time.Millisecond)
	}
	const hot = "s02/hot"
	named := s.wantCause(s.nodes[0], timing.Lock, 10, func() {
		var wg sync.WaitGroup
		for c := range 24 {
			wg.Go(func() { s.timedPut(s.nodes[c%3].gate, fmt.Sprint("s00/own", c), hot) })
		}
		wg.Wait()
	})
	for _, r := range named {
		if string(r.Key) != hot {
			s.watch.violation("a request that waited for %s names the key %s", hot, r.Key)
		}
	}
}

// slowByOverload: virtual time knows no lack of CPU time, so the node here has few places for requests.
func slowByOverload(s *stage) {
	s.rest()
	leader, others := s.leader()
	leader.SlowDisk(5 * time.Millisecond)
	running := others[0].server()
	small := gateway.New(gateway.Options{Data: running.Router(), SlowLog: running.SlowLog(), Limits: gateway.Limits{DataInFlight: 2}})
	s.wantCause(leader, timing.Admission, 10, func() {
		var wg sync.WaitGroup
		for c := range 60 {
			wg.Go(func() { s.timedPut(small, fmt.Sprint("s00/own", c)) })
		}
		wg.Wait()
	})
}

// slowByNewLeader: the leader's machine vanishes, so that nothing refuses the requests for it.
func slowByNewLeader(s *stage) {
	s.rest()
	leader, others := s.leader()
	s.putThroughAll()
	s.wantCause(others[0], timing.Leader, 2, func() {
		leader.Crash(simnet.Lost, 100, nil)
		var wg sync.WaitGroup
		for _, n := range others {
			wg.Go(func() { s.timedPut(n.gate, "s00/slow") })
		}
		wg.Wait()
	})
}
