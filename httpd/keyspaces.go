package httpd

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// keyspaceTimeout is the default timeout of a request that creates a keyspace, which takes two splits.
const keyspaceTimeout = 45 * time.Second

// KeyspaceAdmin is an Admin that manages keyspaces.
type KeyspaceAdmin interface {
	// Keyspaces returns all keyspaces, by prefix.
	Keyspaces(ctx context.Context) []kv.KeyspaceInfo
	// SetKeyspace creates or changes a keyspace, and returns when that is done.
	SetKeyspace(ctx context.Context, prefix []byte, wanted *kvpb.Keyspace) error
	// DropKeyspace begins to delete a keyspace and its keys.
	DropKeyspace(ctx context.Context, name string) (kv.Operation, error)
}

// keyspaceAdmin checks that a request has no parameters, and returns what manages keyspaces.
func (x *exchange) keyspaceAdmin() (KeyspaceAdmin, error) {
	if err := x.plain(); err != nil {
		return nil, err
	}
	admin, ok := x.s.opts.Admin.(KeyspaceAdmin)
	if !ok {
		return nil, x.refused(kv.CodeUnavailable, "this node has no control plane for keyspaces")
	}
	return admin, nil
}

// visibleKeyspaces returns the keyspaces that the caller may know of.
func (x *exchange) visibleKeyspaces(admin KeyspaceAdmin) []kv.KeyspaceInfo {
	return slices.DeleteFunc(admin.Keyspaces(x.ctx()), func(k kv.KeyspaceInfo) bool { return !x.gate.MaySee(k.Span()) })
}

// namedKeyspace finds the keyspace that the path names.
func (x *exchange) namedKeyspace(admin KeyspaceAdmin) (kv.KeyspaceInfo, error) {
	name := x.match.Vars["id"]
	for _, k := range x.visibleKeyspaces(admin) {
		if k.Wanted.Name == name {
			return k, nil
		}
	}
	return kv.KeyspaceInfo{}, x.refused(kv.CodeNotFound, "no keyspace "+strconv.Quote(name))
}

// getKeyspaces serves GET /v1/keyspaces.
func getKeyspaces(x controlExchange) error {
	admin, err := x.keyspaceAdmin()
	if err != nil {
		return err
	}
	return x.reply(api.Keyspaces{Keyspaces: api.List(x.visibleKeyspaces(admin), api.KeyspaceOf)})
}

// getKeyspace serves GET /v1/keyspaces/{id}.
func getKeyspace(x controlExchange) error {
	admin, err := x.keyspaceAdmin()
	if err != nil {
		return err
	}
	k, err := x.namedKeyspace(admin)
	if err != nil {
		return err
	}
	out := api.KeyspaceOf(&k)
	if u := x.gate.KeyspaceStatus(k); u != nil {
		out.Usage = &api.KeyspaceUsage{Revision: u.Revision, CompactedRevision: u.CompactedRevision, Bytes: u.LiveBytes, Leases: u.Leases}
	}
	return x.reply(out)
}

// putKeyspace serves PUT /v1/keyspaces/{id}.
func putKeyspace(x controlExchange) error {
	admin, err := x.keyspaceAdmin()
	if err != nil {
		return err
	}
	body, err := x.configBody(true)
	if err != nil {
		return err
	}
	var order api.KeyspaceOrder
	in := json.NewDecoder(bytes.NewReader(body))
	in.DisallowUnknownFields()
	if err := in.Decode(&order); err != nil {
		return invalid("body: " + err.Error())
	}
	if _, err := in.Token(); err != io.EOF {
		return invalid("body: want one object")
	}
	k, err := x.namedKeyspace(admin)
	if err != nil {
		name := x.match.Vars["id"]
		k = kv.KeyspaceInfo{Prefix: []byte(name + "/"), Wanted: &kvpb.Keyspace{Name: name, QuotaBytes: kv.QuotaBytesDefault}}
	}
	if k, err = orderedKeyspace(k, &order); err != nil {
		return err
	}
	x.gate.Allow(keyspaceTimeout)
	if err := admin.SetKeyspace(x.ctx(), k.Prefix, k.Wanted); err != nil {
		return err
	}
	return getKeyspace(x)
}

// orderedKeyspace returns a keyspace with what an order changes.
func orderedKeyspace(k kv.KeyspaceInfo, o *api.KeyspaceOrder) (kv.KeyspaceInfo, error) {
	k.Wanted = proto.CloneOf(k.Wanted)
	w := k.Wanted
	if o.Prefix != nil || o.PrefixB64 != nil {
		k.Prefix = api.DecodeBytes(o.Prefix, o.PrefixB64)
	}
	if o.QuotaBytes != nil {
		w.QuotaBytes = *o.QuotaBytes
	}
	if o.DefaultTTL != nil {
		w.DefaultTtlMs = time.Duration(*o.DefaultTTL).Milliseconds()
	}
	if o.History != nil {
		w.HistoryMs = time.Duration(*o.History).Milliseconds()
	}
	stage, known := orderedStages[o.Stage]
	w.Stage = stage
	switch {
	case !known:
		return k, invalid("stage: want open or loading")
	case o.Prefix != nil && o.PrefixB64 != nil:
		return k, invalid("prefix and prefix_b64 do not go together")
	case len(k.Prefix) == 0:
		return k, invalid("prefix: must not be empty")
	case w.QuotaBytes < 1 || w.QuotaBytes > kv.LargeQuotaBytesMax:
		return k, invalid("quota_bytes: want 1 to " + strconv.FormatInt(kv.LargeQuotaBytesMax, 10))
	case w.DefaultTtlMs < 0 || w.DefaultTtlMs > kv.TTLMax.Milliseconds():
		return k, invalid("default_ttl: want 0 to " + kv.Duration(kv.TTLMax).String())
	case w.HistoryMs < 0 || w.HistoryMs > kv.HistoryMax.Milliseconds():
		return k, invalid("history: want 0 to " + kv.Duration(kv.HistoryMax).String())
	}
	return k, nil
}

// orderedStages are the stages that an order may name. Without one, the stage stays.
var orderedStages = map[string]kvpb.KeyspaceStage{
	"": 0, "open": kvpb.KeyspaceStage_STAGE_OPEN, "loading": kvpb.KeyspaceStage_STAGE_LOADING,
}

// dropKeyspace serves DELETE /v1/keyspaces/{id}.
func dropKeyspace(x controlExchange) error {
	admin, err := x.keyspaceAdmin()
	if err != nil {
		return err
	}
	if err := x.noBody(); err != nil {
		return err
	}
	op, err := admin.DropKeyspace(x.ctx(), x.match.Vars["id"])
	if err != nil {
		return err
	}
	return x.replyOperation(&op)
}
