package api

import (
	"encoding/json"

	"github.com/quorate-db/quorate/kv"
)

// Operation is a change of the cluster that takes longer than a request. It continues after the
// call that started it has returned, also under another leader of the meta shard.
type Operation struct {
	ID      uint64            `json:"id"`
	Kind    kv.OperationKind  `json:"kind"`
	State   kv.OperationState `json:"state"`
	Target  string            `json:"target"`          // in words
	Node    string            `json:"node,omitempty"`  // the id of the node that it is about
	Shard   kv.ShardID        `json:"shard,omitempty"` // that it is about
	Started Time              `json:"started"`
	Updated Time              `json:"updated"`
	// Done of Total steps are done; Total 0 = not known yet.
	Done        int64  `json:"done"`
	Total       int64  `json:"total"`
	Detail      string `json:"detail,omitempty"` // what it is doing or waiting for
	Error       string `json:"error,omitempty"`  // why it failed or was cancelled
	Cancellable bool   `json:"cancellable"`
}

// Operations is a list of operations.
type Operations struct {
	Operations []Operation `json:"operations"`
}

// OperationOf returns the document for an operation.
func OperationOf(o *kv.Operation) Operation {
	return Operation{
		ID: o.ID, Kind: o.Kind, State: o.State, Target: o.Target, Node: nodeOf(o.Node), Shard: o.Shard,
		Started: timeOf(o.StartedMs), Updated: timeOf(o.UpdatedMs), Done: o.Done, Total: o.Total,
		Detail: o.Detail, Error: o.Error, Cancellable: o.Cancellable,
	}
}

// Over reports whether the operation has ended.
func (o *Operation) Over() bool { return o.State != kv.OperationRunning }

// Remains is what is left of a shard that has lost its majority.
type Remains struct {
	Shard    kv.ShardID         `json:"shard"`
	Node     string             `json:"node,omitempty"` // whose replica has the most; "" = nothing is left
	Replicas []RemainingReplica `json:"replicas"`
}

// RemainingReplica is a replica of such a shard.
type RemainingReplica struct {
	Node      string `json:"node"`
	Lost      bool   `json:"lost"`
	Until     Time   `json:"until,omitzero"`      // it has all writes up to this time
	LostSince Time   `json:"lost_since,omitzero"` // if it is lost
}

// RemainsOf returns the document for what is left of a shard.
func RemainsOf(shard kv.ShardID, r *kv.Remains) Remains {
	return Remains{shard, nodeOf(r.Node), List(r.Replicas, func(r *kv.RemainingReplica) RemainingReplica {
		return RemainingReplica{nodeOf(r.Node), r.Lost, optionalTimeOf(r.UntilMs), optionalTimeOf(r.LostMs)}
	})}
}

// Problem is something that is wrong now, with what helps.
type Problem struct {
	Code     string      `json:"code"`
	Severity kv.Severity `json:"severity"`
	Summary  string      `json:"summary"`
	Help     string      `json:"help"`              // what to do
	Command  string      `json:"command,omitempty"` // that does it or shows more, ready to copy
	Node     string      `json:"node,omitempty"`
	Shard    kv.ShardID  `json:"shard,omitempty"`
	Since    Time        `json:"since,omitzero"`
	Key      string      `json:"-"` // that is too busy, if the caller may know it
}

type problemFields Problem // without its methods

type problemJSON struct {
	*problemFields
	Key    *string `json:"key,omitempty"`
	KeyB64 []byte  `json:"key_b64,omitempty"`
}

// MarshalJSON implements json.Marshaler.
func (p Problem) MarshalJSON() ([]byte, error) {
	out := problemJSON{problemFields: (*problemFields)(&p)}
	if p.Key != "" {
		out.Key, out.KeyB64 = Encode(p.Key)
	}
	return json.Marshal(out)
}

// UnmarshalJSON implements json.Unmarshaler.
func (p *Problem) UnmarshalJSON(b []byte) error {
	in := problemJSON{problemFields: (*problemFields)(p)}
	err := json.Unmarshal(b, &in)
	p.Key = Decode(in.Key, in.KeyB64)
	return err
}

// Problems is a list of problems.
type Problems struct {
	Problems []Problem `json:"problems"`
}

// ProblemOf returns the document for a problem.
func ProblemOf(p *kv.Problem) Problem {
	return Problem{p.Code, p.Severity, p.Summary, p.Help, p.Command, nodeOf(p.Node), p.Shard, optionalTimeOf(p.SinceMs), ""}
}

// Event is something that happened in the cluster.
type Event struct {
	Seq    uint64     `json:"seq"` // grows by one with each
	Time   Time       `json:"time"`
	Kind   string     `json:"kind"`
	Node   string     `json:"node,omitempty"`
	Shard  kv.ShardID `json:"shard,omitempty"`
	Detail string     `json:"detail"`
}

// Events is a page of events.
type Events struct {
	Events []Event `json:"events"`
	Next   uint64  `json:"next"` // use as the parameter after for the next page
}

// EventOf returns the document for an event.
func EventOf(e *kv.Event) Event {
	return Event{e.Seq, timeOf(e.TimeMs), e.Kind, nodeOf(e.Node), e.Shard, e.Detail}
}

// PlannedStep is one step of a rebalance.
type PlannedStep struct {
	Kind   string     `json:"kind"`
	Shard  kv.ShardID `json:"shard,omitempty"`
	From   string     `json:"from,omitempty"`
	To     string     `json:"to,omitempty"`
	Bytes  int64      `json:"bytes"` // to be copied
	Reason string     `json:"reason"`
}

// PlannedStepOf returns the document for a step.
func PlannedStepOf(s *kv.PlannedStep) PlannedStep {
	return PlannedStep{s.Kind, s.Shard, nodeOf(s.From), nodeOf(s.To), s.Bytes, s.Reason}
}

// Rebalancing is the answer to a request to rebalance.
type Rebalancing struct {
	DryRun    bool          `json:"dry_run"`
	Steps     []PlannedStep `json:"steps"`
	Operation *Operation    `json:"operation,omitempty"` // nil: no steps are being taken
}
