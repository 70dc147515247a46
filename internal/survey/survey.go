// Package survey asks all nodes of a cluster for something that each keeps for itself, such as its
// audit log. It needs no leader, and reports the nodes that did not answer.
//
// Queries and answers travel as JSON. Nodes of different releases work together, so their fields are
// only ever added.
package survey

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// wait bounds how long AskAll waits for a node.
	wait = 3 * time.Second
	// answerTimeout bounds how long a node prepares an answer. A profile may take a minute.
	answerTimeout = 2 * time.Minute
	// asksMax bounds the nodes that one AskAll asks concurrently.
	asksMax = 16
	// answersMax bounds the answers to one question that a node prepares concurrently for other nodes.
	answersMax = 8
)

// Survey is one node's part in all surveys. It owns the goroutines that answer other nodes.
type Survey struct {
	mesh    peer.Mesh
	nodes   func() []kv.NodeInfo
	answers *task.Group
}

// New returns a Survey. nodes returns the cluster's nodes with their ids and names, this one included.
func New(mesh peer.Mesh, nodes func() []kv.NodeInfo) *Survey {
	return &Survey{mesh: mesh, nodes: nodes, answers: task.NewGroup()}
}

// Nodes returns the ids and names of the nodes that are asked.
func (s *Survey) Nodes() []kv.NodeInfo { return s.nodes() }

// Close cancels the answers that are being prepared, and waits for them.
func (s *Survey) Close() { s.answers.Close() }

// Question is one kind of query Q, which every node answers with an A.
type Question[Q, A any] struct {
	survey *Survey
	method peer.Method
	answer func(context.Context, Q) (A, error)
	slots  chan struct{} // one for each answer that is being prepared for another node
}

// Register makes this node answer a method. Call it before the mesh starts. answer may be called
// concurrently and may block until its context ends. It must check the query.
func Register[Q, A any](s *Survey, method peer.Method, answer func(context.Context, Q) (A, error)) *Question[Q, A] {
	q := &Question[Q, A]{survey: s, method: method, answer: answer, slots: make(chan struct{}, answersMax)}
	s.mesh.Handle(method, q.serve)
	return q
}

// serve answers another node. It runs on the mesh's goroutine.
func (q *Question[Q, A]) serve(_ kv.NodeID, req []byte, reply func([]byte, error)) {
	var query Q
	if err := json.Unmarshal(req, &query); err != nil {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "decode the query: %w", err))
		return
	}
	select {
	case q.slots <- struct{}{}:
	default:
		reply(nil, kv.Errorf(kv.CodeOverloaded, kv.OutcomeNotApplied, "the node is busy with %d such queries", answersMax))
		return
	}
	started := q.survey.answers.Go(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, answerTimeout)
		defer cancel()
		answer, err := q.answer(ctx, query)
		<-q.slots
		if err != nil {
			reply(nil, err)
			return
		}
		reply(json.Marshal(answer))
	})
	if !started {
		<-q.slots
		reply(nil, kv.Errorf(kv.CodeDraining, kv.OutcomeNotApplied, "the node is shutting down"))
	}
}

// Ask returns the answer of one node, which may be this one. It blocks until then or until ctx ends.
func (q *Question[Q, A]) Ask(ctx context.Context, node kv.NodeID, query Q) (answer A, err error) {
	if node == q.survey.mesh.Self() {
		return q.answer(ctx, query)
	}
	req, err := json.Marshal(query)
	if err != nil {
		return answer, fmt.Errorf("encode the query: %w", err)
	}
	resp, err := peer.Call(ctx, q.survey.mesh, node, q.method, req)
	if peer.LacksMethod(err) {
		return answer, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "the node runs an older release")
	}
	if err != nil {
		return answer, err
	}
	if err := json.Unmarshal(resp, &answer); err != nil {
		return answer, fmt.Errorf("decode the answer of node %s: %w", node, err)
	}
	return answer, nil
}

// AskAll asks every node, or only the given one unless that is 0. It calls each with one answer at a
// time, and returns the nodes that did not answer, sorted by name. It returns early enough for the
// caller to respond before ctx's deadline.
func (q *Question[Q, A]) AskAll(ctx context.Context, only kv.NodeID, query Q, each func(kv.NodeInfo, A)) (missing []kv.MissingNode) {
	nodes := q.survey.nodes()
	if only != 0 {
		i := slices.IndexFunc(nodes, func(n kv.NodeInfo) bool { return n.ID == only })
		if i < 0 {
			return []kv.MissingNode{{Node: only, Why: "unknown node"}}
		}
		nodes = nodes[i : i+1]
	}
	timeout := wait
	if end, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(end)*3/4)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var mu sync.Mutex
	var asks sync.WaitGroup
	slots := make(chan struct{}, asksMax)
	for _, node := range nodes {
		slots <- struct{}{}
		asks.Go(func() {
			defer func() { <-slots }()
			answer, err := q.Ask(ctx, node.ID, query)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				missing = append(missing, kv.MissingNode{Node: node.ID, Name: node.Name, Why: cmp.Or(kv.AsError(err).Detail, err.Error())})
				return
			}
			each(node, answer)
		})
	}
	asks.Wait()
	slices.SortFunc(missing, func(a, b kv.MissingNode) int { return cmp.Compare(a.Name, b.Name) })
	return missing
}
