package selfcheck

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/shards"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// digestsMax bounds the digests that a node computes at once, and comparedAtOnce the shards that
	// it has compared in a check that was asked for.
	digestsMax     = 64
	comparedAtOnce = 4
	// digestWait bounds the wait for the entry to compare at. Reading gets a second for each
	// digestBytesPerSecond in addition.
	digestWait           = 10 * time.Second
	digestBytesPerSecond = 256 << 10
)

// compareOffsets are how far ahead of the shard's time the attempts to compare it choose their entry.
// The request has to reach every replica before that entry does.
var compareOffsets = []time.Duration{100 * time.Millisecond, time.Second, 3 * time.Second}

// digestRequest is the request of peer.MethodDigest.
type digestRequest struct {
	Of kv.ServerID `json:"of"`
	// AtMs is the shard's time: the digest is that of the state after the first entry that has it.
	AtMs  int64 `json:"at_ms"`
	Hurry bool  `json:"hurry,omitempty"`
	// Differs asks for no digest. It tells the replica that most others have agreed on another one.
	Differs bool `json:"differs,omitempty"`
}

// digest answers a digestRequest. Releases that hash differently need another method.
type digest struct {
	Index uint64 `json:"index"`
	Sum   string `json:"sum"`
}

// digestTimeout bounds the digest of a replica.
func digestTimeout(m shards.Machine) time.Duration {
	return digestWait + time.Duration(m.Stats().Bytes/digestBytesPerSecond)*time.Second
}

func (p pass) compareAll(replicas []*raftnode.Replica) {
	var group errgroup.Group
	if group.SetLimit(1); p.requested {
		group.SetLimit(comparedAtOnce)
	}
	for _, r := range replicas {
		group.Go(func() error { p.compare(r); return nil })
	}
	_ = group.Wait() // none returns an error
}

// compare compares the voters of a shard. One that differs from a majority counts as damaged.
func (p pass) compare(r *raftnode.Replica) {
	var voters []kv.ServerID
	var digests []digest
	var errs []error
	shard := r.ID().Shard
	for _, lead := range compareOffsets {
		if now, _ := p.node.Host.Replica(shard); now != r || p.ctx.Err() != nil {
			return // it was merged, or has moved
		}
		voters = voters[:0]
		for _, m := range r.Status().Members {
			if m.Voter {
				voters = append(voters, m.ID)
			}
		}
		digests, errs = p.collect(r, voters, r.NowMs()+lead.Milliseconds())
		if !slices.ContainsFunc(errs, func(err error) bool { return err != nil && !peer.LacksMethod(err) }) {
			break
		}
	}
	count := map[digest]int{}
	for i, d := range digests {
		if errs[i] == nil {
			count[d]++
		} else if name := p.node.Meta().NodeName(uint64(voters[i].Node)); kv.CodeOf(errs[i]) == kv.CodeCorrupt {
			p.found("shard %s on node %s: %v", shard, name, errs[i])
		} else {
			p.skip("shard %s on node %s was not compared: %v", shard, name, describeCallError(errs[i]))
		}
	}
	if len(count) > 0 {
		p.note(func(r *kv.NodeCheck) { r.Shards++ })
	}
	agreed := slices.IndexFunc(digests, func(d digest) bool { return count[d] > len(voters)/2 })
	p.node.repairer.noteSplit(shard, len(count) > 1 && agreed < 0)
	if len(count) > 1 && agreed < 0 {
		p.found("the replicas of shard %s differ, and no majority agrees; all are kept", shard)
		return
	}
	for i, d := range digests {
		if errs[i] == nil && agreed >= 0 && d != digests[agreed] {
			p.found("shard %s on node %s differs from the other replicas", shard, p.node.Meta().NodeName(uint64(voters[i].Node)))
			if _, err := p.ask(digestRequest{Of: voters[i], Differs: true}, digestWait); err != nil {
				p.skip("that replica of shard %s was not told to rebuild itself: %v", shard, err)
			}
		}
	}
}

// collect asks replicas for their digests. Those without an error are of one index.
func (p pass) collect(r *raftnode.Replica, of []kv.ServerID, atMs int64) ([]digest, []error) {
	digests, errs := make([]digest, len(of)), make([]error, len(of))
	timeout := digestTimeout(r.Machine().(shards.Machine)) + time.Second
	var wg sync.WaitGroup
	for i, id := range of {
		wg.Go(func() { digests[i], errs[i] = p.ask(digestRequest{Of: id, AtMs: atMs, Hurry: p.requested}, timeout) })
	}
	wg.Wait()
	for i := range digests {
		if errs[i] == nil && slices.ContainsFunc(digests, func(d digest) bool { return d.Index != 0 && d.Index < digests[i].Index }) {
			errs[i] = errors.New("it was asked too late")
		}
	}
	return digests, errs
}

func (p pass) ask(req digestRequest, timeout time.Duration) (d digest, err error) {
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	defer cancel()
	if req.Of.Node == p.node.Self {
		return p.digest(ctx, req)
	}
	err = callJSON(ctx, p.node.Mesh, req.Of.Node, peer.MethodDigest, req, &d)
	return d, err
}

func (c *checker) onDigest(_ kv.NodeID, data []byte, reply func([]byte, error)) {
	var req digestRequest
	if err := json.Unmarshal(data, &req); err != nil {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "not a request for a digest: %w", err))
		return
	}
	select {
	case c.digests <- struct{}{}:
	default:
		reply(nil, kv.Errorf(kv.CodeOverloaded, kv.OutcomeNotApplied, "the node is computing %d digests", digestsMax))
		return
	}
	if !c.node.tasks.Go(func(ctx context.Context) {
		defer func() { <-c.digests }()
		if d, err := c.digest(ctx, req); err != nil {
			reply(nil, kv.AsError(err))
		} else {
			reply(json.Marshal(d))
		}
	}) {
		<-c.digests
		reply(nil, kv.Errorf(kv.CodeDraining, kv.OutcomeNotApplied, "the node is shutting down"))
	}
}

// digest answers a request from this node's replica.
func (c *checker) digest(ctx context.Context, req digestRequest) (digest, error) {
	r, m, err := c.node.Shards.Replica(req.Of.Shard)
	if err != nil || r.ID() != req.Of {
		return digest{}, kv.Errorf(kv.CodeNoReplica, kv.OutcomeNotApplied, "this node does not hold replica %s", req.Of)
	}
	defer r.Repair()
	if req.Differs {
		m.Distrust()
		return digest{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, digestTimeout(m))
	var marking sync.WaitGroup
	defer marking.Wait()
	defer cancel()
	marking.Go(func() { reachTime(ctx, r, req.AtMs) })
	index, sum, err := m.DigestAt(ctx, req.AtMs, c.pacer(ctx, req.Hurry))
	if cause := m.Damage(); err != nil && cause != nil {
		return digest{}, kv.Errorf(kv.CodeCorrupt, kv.OutcomeNone, "%w", cause)
	} else if err != nil {
		return digest{}, fmt.Errorf("no digest: %w", err)
	}
	return digest{index, hex.EncodeToString(sum)}, nil
}

// reachTime makes a shard log an entry at or after a time, also if it is idle. Only its
// leader does anything.
func reachTime(ctx context.Context, r *raftnode.Replica, ms int64) {
	nothing, err := proto.Marshal(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_SWEEP, Sweep: &kvpb.SweepArgs{MaxItems: 1}})
	for err == nil && r.Machine().Applied().NowMs < ms && task.Pause(ctx, compareOffsets[0]/2) {
		if r.NowMs() >= ms && r.Status().LeaderReady {
			_, _ = r.Propose(ctx, nothing, 1) // after an error it is proposed again
		}
	}
}
