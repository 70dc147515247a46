package etcdapi

import (
	"context"
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quorate-db/quorate/internal/etcdapi/lockpb"
	"github.com/quorate-db/quorate/internal/gateway"
)

// keys returns the keys under a name.
func (r *rig) keys(name string) string {
	resp, err := r.kv.Range(r.ctx, candidates([]byte(name)))
	must(r.t, err)
	return keysOf(resp.Kvs)
}

func TestLockIsPassedOnInOrder(t *testing.T) {
	t.Parallel()
	r := newRig(t, gateway.Options{})
	leaving, leave := context.WithCancel(r.ctx)
	defer leave()
	var results []chan error
	line := ""
	for i, ctx := range []context.Context{r.ctx, leaving, r.ctx, r.ctx, r.ctx} {
		lease, result := int64(10+i), make(chan error, 1)
		r.grant(lease)
		go func() {
			result <- r.conn.Invoke(ctx, "/v3lockpb.Lock/Lock", &lockpb.Candidate{Name: []byte("l"), Lease: lease}, &lockpb.Locked{})
		}()
		results, line = append(results, result), fmt.Sprintf("%sl/%x", line, lease)
		r.await("it is in the line", func() bool { return r.keys("l") == line })
	}
	must(t, <-results[0])
	leave()
	must(t, second(r.leases.LeaseRevoke(r.ctx, &pb.LeaseRevokeRequest{ID: 12})))
	if err := <-results[2]; !errors.Is(err, errSessionExpired) {
		t.Errorf("without its lease: %v", err)
	}
	r.await("two have left the line", func() bool { return r.keys("l") == "l/al/dl/e" })
	r.loseMajority()
	r.down.Store(false)
	for i, holder := range []string{"l/a", "l/d"} {
		if len(results[3+i]) > 0 {
			t.Fatalf("while %s holds the lock: %v", holder, <-results[3+i])
		}
		must(t, r.conn.Invoke(r.ctx, "/v3lockpb.Lock/Unlock", &lockpb.Unlock{Key: []byte(holder)}, &lockpb.Done{}))
		must(t, <-results[3+i])
	}
}

func TestElection(t *testing.T) {
	t.Parallel()
	r, name := newRig(t, gateway.Options{}), []byte("e")
	call := func(method string, req, resp any) error {
		return r.conn.Invoke(r.ctx, "/v3electionpb.Election/"+method, req, resp)
	}
	leader, first := &lockpb.Leader{}, &lockpb.Elected{}
	if err := call("Leader", &lockpb.Election{Name: name}, leader); !errors.Is(err, errNoneElected) {
		t.Errorf("before a campaign: %v", err)
	}
	r.grant(2)
	r.grant(1)
	must(t, call("Campaign", &lockpb.Candidate{Name: name, Lease: 2, Value: []byte("first")}, first))
	observer, err := r.conn.NewStream(r.ctx, &grpc.StreamDesc{ServerStreams: true}, "/v3electionpb.Election/Observe")
	must(t, err)
	must(t, observer.SendMsg(&lockpb.Election{Name: name}))
	observe := func(want string) {
		t.Helper()
		if must(t, observer.RecvMsg(leader)); string(leader.Kv.Value) != want {
			t.Fatalf("observed %v, want %s", leader, want)
		}
	}
	observe("first")
	standby := make(chan error, 1)
	go func() {
		standby <- call("Campaign", &lockpb.Candidate{Name: name, Lease: 1, Value: []byte("second")}, &lockpb.Elected{})
	}()
	r.await("both stand", func() bool { return r.keys("e") == "e/1e/2" })
	must(t, call("Proclaim", &lockpb.Act{Leader: first.Leader, Value: []byte("news")}, &lockpb.Done{}))
	must(t, call("Resign", &lockpb.Act{Leader: first.Leader}, &lockpb.Done{}))
	must(t, <-standby)
	observe("news")
	observe("second")
	if err := call("Proclaim", &lockpb.Act{Leader: first.Leader}, &lockpb.Done{}); !errors.Is(err, errNotElected) {
		t.Errorf("after resigning: %v", err)
	}
	if must(t, call("Leader", &lockpb.Election{Name: name}, leader)); string(leader.Kv.Key) != "e/1" {
		t.Errorf("the leader is %v", leader)
	}
}
