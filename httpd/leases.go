package httpd

import (
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// leasePage is how many leases one response lists.
const leasePage = 1000

// leaseID reads the id of a lease. Clients of etcd may choose negative ones.
func leaseID(name, text string) (int64, error) {
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil || id == 0 {
		return 0, invalid(name + ": want the id of a lease, a decimal number other than 0")
	}
	return id, nil
}

// lease takes a parameter that is the id of a lease, 0 if it is absent.
func (q *query) lease(name string) (int64, error) {
	text, ok := q.take(name)
	if !ok {
		return 0, nil
	}
	return leaseID(name, text)
}

// pathKeyspace checks that no parameter is left, and finds the keyspace that the path names.
func (x *exchange) pathKeyspace() (kv.KeyspaceInfo, error) {
	admin, err := x.keyspaceAdmin()
	if err != nil {
		return kv.KeyspaceInfo{}, err
	}
	for _, k := range admin.Keyspaces(x.ctx()) {
		if k.Wanted.Name == x.match.Vars["id"] && x.gate.MayUse(k.Span()) {
			return k, nil
		}
	}
	k, err := x.namedKeyspace(admin)
	if err != nil && !x.gate.MaySee(kv.Span{}) { // the caller must not learn whether it exists
		err = keyspaceForbidden()
	}
	return k, err
}

// changeLease applies an operation on a lease. Without an id, it is about the lease in the path.
func (x *exchange) changeLease(op *kvpb.Op) (*kvpb.TxnResult, error) {
	k, err := x.pathKeyspace()
	if err == nil && op.Lease == 0 {
		op.Lease, err = leaseID("lease", x.match.Vars["lease"])
	}
	if err == nil {
		err = x.noBody()
	}
	if err != nil {
		return nil, err
	}
	op.Key = k.Prefix
	w := &write{txn: kvpb.Txn{Keyspace: k.Wanted.Name, Then: []*kvpb.Op{op}}}
	res, _, written, err := x.apply(w, nil)
	if err == nil {
		slab := headerSlab{h: x.w.Header()}
		slab.written(x, written)
		slab.set()
	}
	return res, withoutPrefix(err)
}

// grantLease serves POST /v1/keyspaces/{id}/leases.
func grantLease(x *exchange) error {
	text, _ := x.query.take("ttl")
	ttl, err := kv.ParseDuration(text)
	if err != nil || ttl < kv.LeaseTTLMin || ttl > kv.LeaseTTLMax {
		return invalid("ttl: want a duration from " + kv.Duration(kv.LeaseTTLMin).String() + " to " + kv.Duration(kv.LeaseTTLMax).String())
	}
	id, err := x.query.lease("lease")
	if err != nil {
		return err
	}
	if id == 0 {
		id = 1 + rand.Int64N(1<<53-1) // JavaScript and Lua round larger numbers
	}
	res, err := x.changeLease(&kvpb.Op{Kind: kvpb.OpKind_OP_GRANT, Lease: id, TtlMs: ttl.Milliseconds()})
	if err != nil {
		return err
	}
	return x.replyWith(http.StatusCreated, api.LeaseOf(res.Ops[0].Lease)) // a replay has the first attempt's id
}

// renewLease serves POST /v1/keyspaces/{id}/leases/{lease}/renew.
func renewLease(x *exchange) error {
	res, err := x.changeLease(&kvpb.Op{Kind: kvpb.OpKind_OP_RENEW})
	if err != nil {
		return err
	}
	return x.reply(api.LeaseOf(res.Ops[0].Lease))
}

// revokeLease serves DELETE /v1/keyspaces/{id}/leases/{lease}.
func revokeLease(x *exchange) error {
	res, err := x.changeLease(&kvpb.Op{Kind: kvpb.OpKind_OP_REVOKE})
	if err != nil {
		return err
	}
	return x.reply(api.Revoked{Deleted: int64(res.Ops[0].Deleted), Revision: res.Revision})
}

// getLeases serves GET /v1/keyspaces/{id}/leases.
func getLeases(x *exchange) error {
	after, err := x.query.lease("after")
	if err != nil {
		return err
	}
	leases, err := x.readLeases(&kvpb.LeaseQuery{After: after, Limit: leasePage})
	if err != nil {
		return err
	}
	out := api.Leases{Leases: make([]api.Lease, len(leases))}
	for i, l := range leases {
		out.Leases[i] = api.LeaseOf(l)
	}
	if len(leases) == leasePage {
		out.Next = leases[leasePage-1].Id
	}
	return x.reply(out)
}

// getLease serves GET /v1/keyspaces/{id}/leases/{lease}.
func getLease(x *exchange) error {
	id, err := leaseID("lease", x.match.Vars["lease"])
	if err != nil {
		return err
	}
	leases, err := x.readLeases(&kvpb.LeaseQuery{Id: id})
	if err != nil {
		return err
	}
	if len(leases) == 0 {
		return x.refused(kv.CodeNotFound, "no lease "+strconv.FormatInt(id, 10)+": it has expired or was revoked")
	}
	return x.reply(api.LeaseOf(leases[0]))
}

// appendRevisions appends what an item has in a keyspace as members, with a comma before them.
func appendRevisions(b []byte, it *kvpb.Item) []byte {
	if it.Revision == 0 {
		return b
	}
	b = strconv.AppendInt(append(b, `,"revision":`...), it.Revision, 10)
	if it.CreateRevision != 0 {
		b = strconv.AppendInt(append(b, `,"create_revision":`...), it.CreateRevision, 10)
		b = strconv.AppendInt(append(b, `,"writes":`...), it.Writes, 10)
	}
	if it.Lease != 0 {
		b = append(strconv.AppendInt(append(b, `,"lease":"`...), it.Lease, 10), '"')
		b = append(append(append(b, `,"lease_ttl":"`...), kv.Duration(time.Duration(it.LeaseTtlMs)*time.Millisecond).String()...), '"')
	}
	return b
}

// setRevisions sets the headers for what an item has in a keyspace.
func setRevisions(h http.Header, it *kvpb.Item) {
	if it.Revision != 0 {
		h["Quorate-Revision"] = []string{strconv.FormatInt(it.Revision, 10)}
	}
	if it.Lease != 0 {
		h["Quorate-Lease"] = []string{strconv.FormatInt(it.Lease, 10)}
	}
}

// readLeases reads leases of the keyspace that the path names.
func (x *exchange) readLeases(q *kvpb.LeaseQuery) ([]*kvpb.Lease, error) {
	k, err := x.pathKeyspace()
	if err != nil {
		return nil, err
	}
	resp, _, err := x.gate.ReadKeyspace(k.Prefix, &kvpb.ReadRequest{Leases: q}, kv.ReadOptions{Consistency: kv.Linearizable, Keyspace: k.Wanted.Name})
	return resp.GetLeases(), withoutPrefix(err)
}

// withoutPrefix keeps a refusal from naming the prefix of a keyspace, which the request has not named.
func withoutPrefix(err error) error {
	if err != nil && kv.AsError(err).Code == kv.CodeForbidden {
		return keyspaceForbidden()
	}
	return err
}

func keyspaceForbidden() error {
	return refusal(kv.CodeForbidden, "the token does not allow this: it needs the role reader on the keys of the lease, and writer to change it; the list needs the whole keyspace")
}
