package httpd

import (
	"encoding/json"
	"net/http"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// terraformPrefix is what stands before the name of a Terraform state in a path.
const terraformPrefix = "/v1/terraform/"

// terraformState is a state of Terraform's http backend, which reads, writes, locks and unlocks it
// with one request each. docs/terraform.md shows users its keys.
//
// Invariants:
//
//  1. Every write is one transaction whose guard is the lock. So a delayed write of a client that
//     has lost the lock is never applied.
//  2. more exists if and only if first has kv.ValueBytesMax bytes.
type terraformState struct {
	x    *exchange
	body []byte // of the request

	lock   []byte // the id of the lock; absent = not locked
	holder []byte // the description that its client sent, as JSON
	first  []byte // the state, or as much of it as a value can have
	more   []byte // the rest
}

// terraform returns the state that the path names, and the id of the lock that the client claims to
// hold, "" if it claims none.
func (x *exchange) terraform() (t terraformState, id string, err error) {
	name := x.r.URL.Path[len(terraformPrefix):]
	if name == "" {
		return t, "", invalid("the path names no state: want " + terraformPrefix + "NAME")
	}
	key := func(suffix string) []byte { return []byte(name + suffix) }
	id, _ = x.query.take("ID")
	return terraformState{x, nil, key("/lock"), key("/lock/holder"), key("/state"), key("/state/more")}, id, x.query.done()
}

// getTerraform serves GET of a state.
func getTerraform(x *exchange) error {
	t, _, err := x.terraform()
	if err != nil {
		return err
	}
	reading, err := x.gate.Get(t.first, kv.ReadOptions{Consistency: kv.Linearizable})
	if err != nil {
		return err
	}
	if reading.Item == nil {
		return &problem{err: &kv.Error{Code: kv.CodeNotFound, Detail: "no such state"}}
	}
	state := reading.Item.Value
	if len(state) == kv.ValueBytesMax {
		// A write may come between two reads. A transaction reads both parts at one moment.
		var options gateway.Write
		options.Fences, options.BadFences = x.fences()
		written, err := x.gate.Txn(&kvpb.Txn{Then: []*kvpb.Op{getOp(t.first), getOp(t.more)}}, options)
		if err != nil {
			return err
		}
		state = nil
		for _, op := range written.Result.Ops {
			state = append(state, op.GetItem().GetValue()...)
		}
	}
	if err := x.gate.HoldAnswer(int64(len(state))); err != nil {
		return err
	}
	x.replyJSON(state)
	return nil
}

// putTerraform serves POST of a state. Terraform cannot send Quorate-Timeout, and only the state
// says what Terraform has just changed. So a write has as much time as a request can have.
func putTerraform(x *exchange) error {
	t, id, err := x.terraform()
	if err != nil {
		return err
	}
	x.gate.Allow(kv.RequestTimeoutMax)
	if err := x.plainBody(); err != nil {
		return err
	}
	state, err := x.readBody(kv.TerraformStateBytesMax)
	if err != nil {
		return err
	}
	t.body = state
	more := deleteOp(t.more)
	if len(state) >= kv.ValueBytesMax {
		more = putOp(t.more, state[kv.ValueBytesMax:])
		state = state[:kv.ValueBytesMax]
	}
	holder, err := t.write(heldBy(t.lock, id), putOp(t.first, state), more)
	return t.reply(holder, err)
}

// deleteTerraform serves DELETE of a state.
func deleteTerraform(x *exchange) error {
	t, id, err := x.terraform()
	if err != nil {
		return err
	}
	if err := x.noBody(); err != nil {
		return err
	}
	holder, err := t.write(heldBy(t.lock, id), deleteOp(t.first), deleteOp(t.more))
	return t.reply(holder, err)
}

// lockTerraform serves LOCK. A client that already holds the lock has sent its request again.
func lockTerraform(x *exchange) error {
	t, id, body, err := x.terraformLock()
	if err != nil {
		return err
	}
	if id == "" {
		return invalid("the body has no ID of the lock")
	}
	holder, err := t.write(heldBy(t.lock, ""), putOp(t.lock, []byte(id)), putOp(t.holder, body))
	if holder != nil && holder.id == id {
		holder = nil
	}
	return t.reply(holder, err)
}

// unlockTerraform serves UNLOCK. `terraform force-unlock` sends no id. A state that is not locked
// is a success: the client may have sent its request again.
func unlockTerraform(x *exchange) error {
	t, id, _, err := x.terraformLock()
	if err != nil {
		return err
	}
	var guard *kvpb.Guard
	if id != "" {
		guard = heldBy(t.lock, id)
	}
	holder, err := t.write(guard, deleteOp(t.lock), deleteOp(t.holder))
	if holder != nil && holder.id == "" {
		holder = nil
	}
	return t.reply(holder, err)
}

// terraformLock reads what LOCK and UNLOCK share. The id in the body, if there is one, counts.
func (x *exchange) terraformLock() (t terraformState, id string, body []byte, err error) {
	if t, id, err = x.terraform(); err != nil {
		return t, "", nil, err
	}
	if err = x.plainBody(); err != nil {
		return t, "", nil, err
	}
	if body, err = x.readBody(kv.RawBodyBytesMax); err != nil || len(body) == 0 {
		return t, id, nil, err
	}
	t.body = body
	var info struct{ ID string }
	if err := json.Unmarshal(body, &info); err != nil {
		return t, "", nil, invalid("the body does not describe a lock: " + err.Error())
	}
	return t, info.ID, body, nil
}

// terraformHolder is the holder of a lock. Its id is empty if the state is not locked.
type terraformHolder struct {
	id   string
	info []byte
}

// write applies the operations if the guard holds, and returns nil. Otherwise it returns the holder
// of the lock.
func (t *terraformState) write(guard *kvpb.Guard, ops ...*kvpb.Op) (*terraformHolder, error) {
	txn := &kvpb.Txn{Then: ops}
	if guard != nil {
		txn.Guards = []*kvpb.Guard{guard}
		txn.Otherwise = []*kvpb.Op{getOp(t.lock), getOp(t.holder)}
	}
	options, err := t.x.writeOptions(t.body)
	if err != nil {
		return nil, err
	}
	written, err := t.x.gate.Txn(txn, options)
	if written.Replayed {
		t.x.w.Header()[headerReplayed] = headerTrue
	}
	if err != nil || written.Result.Succeeded {
		return nil, err
	}
	found := written.Result.Ops
	return &terraformHolder{string(found[0].GetItem().GetValue()), found[1].GetItem().GetValue()}, nil
}

// reply answers 200 without a holder, otherwise 423 with its description, which Terraform shows.
func (t *terraformState) reply(holder *terraformHolder, err error) error {
	x := t.x
	switch {
	case err != nil:
		return err
	case holder == nil:
		x.w.Header()["Content-Length"] = headerZero
		x.WriteHeader(http.StatusOK)
	case holder.id == "":
		return refusal(kv.CodeConflict, "the client does not hold the lock: the state is not locked")
	default:
		x.success, x.code, x.outcome = http.StatusLocked, kv.CodeConflict, kv.OutcomeNotApplied
		x.replyJSON(holder.info)
	}
	return nil
}

// heldBy returns the condition that the lock has this id; "" means that nothing is locked.
func heldBy(lock []byte, id string) *kvpb.Guard {
	if id == "" {
		return &kvpb.Guard{Key: lock, Kind: kvpb.GuardKind_GUARD_ABSENT}
	}
	return &kvpb.Guard{Key: lock, Kind: kvpb.GuardKind_GUARD_VALUE_EQ, Value: []byte(id)}
}

func getOp(key []byte) *kvpb.Op    { return &kvpb.Op{Kind: kvpb.OpKind_OP_GET, Key: key} }
func deleteOp(key []byte) *kvpb.Op { return &kvpb.Op{Kind: kvpb.OpKind_OP_DELETE, Key: key} }

func putOp(key, value []byte) *kvpb.Op {
	return &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: key, Value: value, ContentType: "application/json"}
}
