package etcd

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Sessions, a mutex with a standby, and a watch of a quiet key last through a rolling restart and the loss
// of the majority.
func TestClientsOutlastRestartsAndAnOutage(t *testing.T) {
	t.Parallel()
	c, ctx := startQuorate(t, 3), testContext(t)
	var mutexes []*concurrency.Mutex
	var sessions []*concurrency.Session
	client := connect(t, c.etcd...)
	for range 2 {
		session, err := concurrency.NewSession(client, concurrency.WithTTL(int(patience.Seconds())))
		must(t, err)
		sessions, mutexes = append(sessions, session), append(mutexes, concurrency.NewMutex(session, "lock"))
	}
	must(t, mutexes[0].Lock(ctx))
	standby := make(chan error, 1)
	go func() { standby <- mutexes[1].Lock(ctx) }()
	eventually(t, "the standby's watch", func() error {
		for _, address := range c.etcd {
			if text, _ := request("GET", "http://"+address+"/metrics", ""); strings.Contains(text, "\netcd_debugging_mvcc_watcher_total 1\n") {
				return nil
			}
		}
		return errors.New("no node has it")
	})
	quiet := client.Watch(ctx, "config")

	for node := 1; node <= 3; node++ {
		must(t, c.Stop(ctx, node))
		must(t, c.Start(node))
		awaitHealth(t, c.etcd[node-1])
	}
	must(t, errors.Join(c.Kill(1), c.Kill(2)))
	left := connect(t, c.etcd[2])
	if r := <-left.Watch(clientv3.WithRequireLeader(ctx), "config"); !errors.Is(r.Err(), rpctypes.ErrNoLeader) {
		t.Fatalf("a watch that requires a leader: %v", r.Err())
	}
	if r := <-client.Watch(ctx, "other", clientv3.WithCreatedNotify()); !r.Created || r.Err() != nil {
		t.Fatalf("a new watch without a majority: %v", r.Err())
	}
	must(t, client.RequestProgress(ctx))
	if got, err := left.Get(ctx, "lock/", clientv3.WithPrefix(), clientv3.WithLimit(1), clientv3.WithSerializable()); err != nil || got.Count != 2 {
		t.Fatalf("a serializable read without a majority: %v, %v", got, err)
	}
	must(t, errors.Join(c.Start(1), c.Start(2)))
	for _, address := range c.etcd {
		awaitHealth(t, address)
	}

	var put *clientv3.PutResponse
	eventually(t, "a put", func() (err error) {
		put, err = left.Put(ctx, "config", "new")
		return err
	})
	eventsThrough(t, quiet, put.Header.Revision)
	if len(standby) > 0 {
		t.Fatalf("the standby has ended while the lock is held: %v", <-standby)
	}
	eventually(t, "unlock", func() error { return mutexes[0].Unlock(ctx) })
	must(t, <-standby)
	for _, session := range sessions {
		must(t, second(client.KeepAliveOnce(ctx, session.Lease())))
	}
}

// The services Lock and Election answer etcd's own messages as etcd does.
func TestLockAndElectionAsEtcd(t *testing.T) {
	t.Parallel()
	transcript := func(client *clientv3.Client) (text string) {
		ctx, name := testContext(t), []byte("name")
		note := func(m proto.Message, err error) {
			anonymize(m.ProtoReflect())
			text += fmt.Sprintln(m, status.Convert(err).Message())
		}
		locks, elections := v3lockpb.NewLockClient(client.ActiveConnection()), v3electionpb.NewElectionClient(client.ActiveConnection())
		must(t, second(send(ctx, client, &pb.LeaseGrantRequest{ID: 255, TTL: 600})))
		note(locks.Lock(ctx, &v3lockpb.LockRequest{Name: name, Lease: 1}))
		for range 2 {
			note(locks.Lock(ctx, &v3lockpb.LockRequest{Name: name, Lease: 255}))
		}
		note(locks.Unlock(ctx, &v3lockpb.UnlockRequest{Key: []byte("name/ff")}))
		note(elections.Leader(ctx, &v3electionpb.LeaderRequest{Name: name}))
		won, err := elections.Campaign(ctx, &v3electionpb.CampaignRequest{Name: name, Lease: 255, Value: []byte("1")})
		note(won, err)
		observer, err := elections.Observe(ctx, &v3electionpb.LeaderRequest{Name: name})
		must(t, err)
		note(observer.Recv())
		note(elections.Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: won.GetLeader(), Value: []byte("2")}))
		note(observer.Recv())
		note(elections.Leader(ctx, &v3electionpb.LeaderRequest{Name: name}))
		note(elections.Resign(ctx, &v3electionpb.ResignRequest{Leader: won.GetLeader()}))
		note(elections.Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: won.GetLeader()}))
		note(elections.Resign(ctx, &v3electionpb.ResignRequest{}))
		return text
	}
	if got, want := transcript(connect(t, startQuorate(t, 1).etcd...)), transcript(connect(t, startEtcd(t))); got != want {
		t.Errorf("Quorate:\n%s\netcd:\n%s", got, want)
	}
}
