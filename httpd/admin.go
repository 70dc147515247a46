package httpd

import (
	"net/http"
	"strconv"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// controlExchange is an exchange of the cluster API. It adds what the handlers of keys must not need:
// the control plane, and the nodes, shards and operations that a request names.
type controlExchange struct{ *exchange }

// controlHandler serves a route of the cluster API.
type controlHandler func(controlExchange) error

func (h controlHandler) serve(x *exchange) error { return h(controlExchange{x}) }

// admin returns the control plane of this node.
func (x controlExchange) admin() (Admin, error) {
	if x.s.opts.Admin == nil {
		return nil, x.refused(kv.CodeUnavailable, "this node has no control plane")
	}
	return x.s.opts.Admin, nil
}

// refused returns the error of a request that changed nothing. For reads it has no outcome.
func (x *exchange) refused(code kv.Code, detail string) *kv.Error {
	e := &kv.Error{Code: code, Outcome: kv.OutcomeNotApplied, Detail: detail}
	if x.method == http.MethodGet || x.method == http.MethodHead {
		e.Outcome = kv.OutcomeNone
	}
	return e
}

// change checks a request without a body that changes the cluster. Call it after taking all
// parameters.
func (x controlExchange) change() (Admin, error) {
	if err := x.plain(); err != nil {
		return nil, err
	}
	if err := x.noBody(); err != nil {
		return nil, err
	}
	return x.admin()
}

// replyWith answers with a document and a status.
func (x *exchange) replyWith(status int, v any) error {
	x.success = status
	return x.reply(v)
}

// replyOperation answers with a running operation and its location.
func (x controlExchange) replyOperation(o *kv.Operation) error {
	x.locate(o)
	return x.replyWith(http.StatusAccepted, api.OperationOf(o))
}

// locate sets the Location header to an operation.
func (x controlExchange) locate(o *kv.Operation) {
	x.w.Header()["Location"] = []string{"/v1/operations/" + strconv.FormatUint(o.ID, 10)}
}

// node finds a node by its id or its name. Sixteen hexadecimal digits are an id;
// anything else is looked for among the names first.
func (x controlExchange) node(word string) (*kv.NodeInfo, error) {
	nodes, err := x.s.opts.Cluster.Nodes(x.ctx())
	if err != nil {
		return nil, x.notBegun(err)
	}
	id, notID := kv.ParseNodeID(word)
	if len(word) < 16 || notID != nil {
		for i := range nodes {
			if nodes[i].Name == word {
				return &nodes[i], nil
			}
		}
	}
	for i := range nodes {
		if notID == nil && nodes[i].ID == id {
			return &nodes[i], nil
		}
	}
	if len(nodes) == 0 { // after a start without a majority
		return nil, x.refused(kv.CodeUnavailable, "this node does not know the nodes of its cluster yet")
	}
	return nil, x.refused(kv.CodeNotFound, "no node has the id or the name "+strconv.Quote(word))
}

// pathNode finds the node that the path names.
func (x controlExchange) pathNode() (*kv.NodeInfo, error) { return x.node(x.match.Vars["id"]) }

// queryNode finds the node that a parameter names.
func (x controlExchange) queryNode(name string) (kv.NodeID, error) {
	word, ok := x.query.take(name)
	if !ok || word == "" {
		return 0, invalid("query: " + name + ": want a node's id or name")
	}
	n, err := x.node(word)
	if err != nil {
		return 0, err
	}
	return n.ID, nil
}

// pathNumber returns the id in the path, which is never 0.
func (x controlExchange) pathNumber(what string) (uint64, error) {
	id, err := strconv.ParseUint(x.match.Vars["id"], 10, 64)
	if err != nil || id == 0 {
		return 0, invalid(what + ": want a decimal number")
	}
	return id, nil
}

// changeNode and changeShard call change, and return the node or shard that the path names.
func (x controlExchange) changeNode() (Admin, *kv.NodeInfo, error) {
	admin, err := x.change()
	if err != nil {
		return nil, nil, err
	}
	n, err := x.pathNode()
	return admin, n, err
}

func (x controlExchange) changeShard() (Admin, kv.ShardID, error) {
	shard, err := x.pathShard()
	if err != nil {
		return nil, 0, err
	}
	admin, err := x.change()
	return admin, shard, err
}

// pathShard returns the data shard that the path names.
func (x controlExchange) pathShard() (kv.ShardID, error) {
	id, err := x.pathNumber("shard")
	if err != nil {
		return 0, err
	}
	if kv.ShardID(id) == kv.MetaShard {
		return 0, x.refused(kv.CodeConflict, "the meta shard cannot be changed: the cluster manages it")
	}
	return kv.ShardID(id), nil
}

// drainNode serves POST /v1/nodes/{id}/drain and /undrain.
func drainNode(on bool) controlHandler {
	return func(x controlExchange) error {
		admin, n, err := x.changeNode()
		if err != nil {
			return err
		}
		if err := admin.Drain(x.ctx(), n.ID, on); err != nil {
			return err
		}
		return x.reply(struct {
			Node     string `json:"node"`
			Name     string `json:"name"`
			Draining bool   `json:"draining"`
		}{n.ID.String(), n.Name, on})
	}
}

// getOKToStop serves GET /v1/nodes/{id}/ok-to-stop. The answer "no" is an error, so that a script that
// reads only the status cannot miss it.
func getOKToStop(x controlExchange) error {
	if err := x.plain(); err != nil {
		return err
	}
	if x.s.member.OKToStop == nil {
		return refusal(codeNoRoute, "this node cannot tell whether stopping a node is safe")
	}
	n, err := x.pathNode()
	if err != nil {
		return err
	}
	if err := x.s.member.OKToStop(x.ctx(), n.ID); err != nil {
		return err
	}
	return x.reply(struct {
		Node string `json:"node"`
		Name string `json:"name"`
		Safe bool   `json:"safe"`
	}{n.ID.String(), n.Name, true})
}

// removeNode serves DELETE /v1/nodes/{id}.
func removeNode(x controlExchange) error {
	admin, n, err := x.changeNode()
	if err != nil {
		return err
	}
	o, err := admin.RemoveNode(x.ctx(), n.ID)
	if err != nil {
		return err
	}
	return x.replyOperation(&o)
}

// splitShard serves POST /v1/shards/{id}/split.
func splitShard(x controlExchange) error {
	encoded, err := x.query.encoded()
	if err != nil {
		return err
	}
	key, given, err := x.query.bytes("at", encoded)
	if err == nil && !given {
		key, given, err = x.query.bytes("key", encoded) // the deprecated name
	}
	if err != nil {
		return err
	}
	if given && len(key) == 0 {
		return invalid("query: at: a key has at least one byte; leave it out to split in the middle")
	}
	return x.shardOperation(func(admin Admin, shard kv.ShardID) (kv.Operation, error) {
		return admin.Split(x.ctx(), shard, key)
	})
}

// mergeShard serves POST /v1/shards/{id}/merge.
func mergeShard(x controlExchange) error {
	return x.shardOperation(func(admin Admin, shard kv.ShardID) (kv.Operation, error) {
		return admin.Merge(x.ctx(), shard)
	})
}

// moveReplica serves POST /v1/shards/{id}/move.
func moveReplica(x controlExchange) error {
	from, err := x.queryNode("from")
	if err != nil {
		return err
	}
	to, err := x.queryNode("to")
	if err != nil {
		return err
	}
	if from == to {
		return invalid("query: from and to are the same node")
	}
	return x.shardOperation(func(admin Admin, shard kv.ShardID) (kv.Operation, error) {
		return admin.Move(x.ctx(), shard, from, to)
	})
}

func (x controlExchange) shardOperation(begin func(admin Admin, shard kv.ShardID) (kv.Operation, error)) error {
	admin, shard, err := x.changeShard()
	if err != nil {
		return err
	}
	o, err := begin(admin, shard)
	if err != nil {
		return err
	}
	return x.replyOperation(&o)
}

// getRemains serves GET /v1/shards/{id}/recover.
func getRemains(x controlExchange) error {
	shard, err := x.pathShard()
	if err != nil {
		return err
	}
	admin, err := x.adminRead()
	if err != nil {
		return err
	}
	left, err := admin.Remains(x.ctx(), shard)
	if err != nil {
		return err
	}
	return x.reply(api.RemainsOf(shard, &left))
}

// recoverShard serves POST /v1/shards/{id}/recover.
func recoverShard(x controlExchange) error {
	accepted, err := x.query.flag("accept_loss")
	if err != nil {
		return err
	}
	empty, err := x.query.flag("empty")
	if err != nil {
		return err
	}
	if !accepted {
		return invalid("query: accept_loss=true is missing: writes may be lost, as GET says")
	}
	return x.shardOperation(func(admin Admin, shard kv.ShardID) (kv.Operation, error) {
		return admin.Recover(x.ctx(), shard, empty)
	})
}

// transferLeader serves POST /v1/shards/{id}/transfer.
func transferLeader(x controlExchange) error {
	to, err := x.queryNode("to")
	if err != nil {
		return err
	}
	admin, shard, err := x.changeShard()
	if err != nil {
		return err
	}
	if err := admin.TransferLeader(x.ctx(), shard, to); err != nil {
		return err
	}
	return x.reply(struct {
		Shard  uint64 `json:"shard"`
		Leader string `json:"leader"`
	}{uint64(shard), to.String()})
}

// rebalance serves POST /v1/rebalance.
func rebalance(x controlExchange) error {
	dryRun, err := x.query.flag("dry_run")
	if err != nil {
		return err
	}
	admin, err := x.change()
	if err != nil {
		return err
	}
	x.readOnly = dryRun
	steps, o, err := admin.Rebalance(x.ctx(), dryRun)
	if err != nil {
		return err
	}
	out := api.Rebalancing{DryRun: dryRun, Steps: api.List(steps, api.PlannedStepOf)}
	if o.ID == 0 {
		return x.reply(out)
	}
	op := api.OperationOf(&o)
	out.Operation = &op
	x.locate(&o)
	return x.replyWith(http.StatusAccepted, out)
}

// finalizeUpgrade serves POST /v1/upgrade/finalize.
func finalizeUpgrade(x controlExchange) error {
	admin, err := x.change()
	if err != nil {
		return err
	}
	upgrader, ok := admin.(Upgrader)
	if !ok {
		return x.refused(kv.CodeConflict, "this node cannot raise the cluster's level")
	}
	level, err := upgrader.FinalizeUpgrade(x.ctx())
	if err != nil {
		return err
	}
	return x.reply(api.Finalized{Level: level})
}
