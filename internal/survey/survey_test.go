package survey

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// start returns the question of nodes 1 to 4, which multiply a number by their id, and block on a
// negative one. Node 4 is of an older release.
func start(t *testing.T) (*simnet.Network, map[kv.NodeID]*Question[int, int]) {
	net := simnet.New(1)
	t.Cleanup(net.Close)
	var nodes []kv.NodeInfo
	questions := map[kv.NodeID]*Question[int, int]{}
	for id := kv.NodeID(1); id <= 4; id++ {
		nodes = append(nodes, kv.NodeInfo{ID: id, Name: fmt.Sprintf("n%d", id)})
		mesh := net.Node(id)
		s := New(mesh, func() []kv.NodeInfo { return nodes })
		t.Cleanup(s.Close)
		if id != 4 {
			questions[id] = Register(s, peer.MethodAudit, func(ctx context.Context, n int) (int, error) {
				if n < 0 {
					<-ctx.Done()
				}
				return n * int(id), ctx.Err()
			})
		}
		if err := mesh.Start(); err != nil {
			t.Fatal(err)
		}
	}
	return net, questions
}

func TestAskAllNamesMissingNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, questions := start(t)
		net.Pause(3)
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		got := map[string]int{}
		each := func(n kv.NodeInfo, answer int) { got[n.Name] = answer }
		missing := questions[1].AskAll(ctx, 0, 10, each)
		if !maps.Equal(got, map[string]int{"n1": 10, "n2": 20}) || ctx.Err() != nil {
			t.Errorf("answers %v, context %v", got, ctx.Err())
		}
		if len(missing) != 2 || missing[0].Name != "n3" || !strings.Contains(missing[1].Why, "older release") {
			t.Errorf("missing: %+v", missing)
		}
		clear(got)
		if missing := questions[1].AskAll(ctx, 2, 7, each); len(missing) != 0 || !maps.Equal(got, map[string]int{"n2": 14}) {
			t.Errorf("of one node: %v, %+v", got, missing)
		}
		if missing := questions[1].AskAll(ctx, 9, 7, each); len(missing) != 1 {
			t.Errorf("of an unknown node: %+v", missing)
		}
	})
}

func TestAnswersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, questions := start(t)
		if _, err := peer.Call(t.Context(), questions[1].survey.mesh, 2, peer.MethodAudit, []byte("{")); kv.CodeOf(err) != kv.CodeInvalid {
			t.Errorf("a broken query: %v", err)
		}
		ended := make(chan error)
		for range answersMax {
			go func() { _, err := questions[1].Ask(t.Context(), 2, -1); ended <- err }()
		}
		time.Sleep(time.Second)
		if _, err := questions[1].Ask(t.Context(), 2, 1); kv.CodeOf(err) != kv.CodeOverloaded {
			t.Errorf("one query too many: %v", err)
		}
		questions[2].survey.Close()
		for range answersMax {
			if <-ended == nil {
				t.Error("an answer that was cancelled succeeded")
			}
		}
		if _, err := questions[1].Ask(t.Context(), 2, 1); kv.CodeOf(err) != kv.CodeDraining {
			t.Errorf("after Close: %v", err)
		}
		net.Close()
	})
}
