package gateway

import (
	"errors"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/test/memdata"
)

// rig is a gateway with tokens in front of keys in memory.
type rig struct {
	*Gateway
	t       *testing.T
	data    *memdata.Store
	tokens  *memdata.Tokens
	root    string
	counted []Operation
}

func newRig(t *testing.T, limits Limits) *rig {
	g := &rig{t: t, data: memdata.New(1, 7)}
	g.tokens, g.root = memdata.NewTokens()
	g.Gateway = New(Options{Data: g.data, Access: g.tokens, Limits: limits, Count: func(o Operation) { g.counted = append(g.counted, o) }})
	return g
}

// token returns a new token that may write below a prefix.
func (g *rig) token(prefix string) (text string) {
	order := kv.TokenOrder{Grants: []kv.Grant{{Role: kv.RoleWriter, Prefix: []byte(prefix)}}}
	text, order.ID, order.Hash = access.Mint()
	if _, err := g.tokens.CreateToken(g.t.Context(), order); err != nil {
		g.t.Fatal(err)
	}
	return text
}

func (g *rig) begin(info Info, token string) (*Request, error) {
	r := &Request{}
	info.Started = time.Now()
	g.Begin(g.t.Context(), r, info)
	r.Start(0)
	return r, r.Admit(token, nil)
}

// keys returns a request for keys that was admitted.
func (g *rig) keys(token string) *Request {
	g.t.Helper()
	r, err := g.begin(Info{Need: NeedKeys}, token)
	if err != nil {
		g.t.Fatal(err)
	}
	return r
}

func put(key string) *kvpb.Txn {
	return &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_PUT, Key: []byte(key), Value: []byte("v")}}}
}

func errOf[T any](_ T, err error) error { return err }

// Invariant 2.
func TestEveryWayToKeysAsksThePolicy(t *testing.T) {
	g := newRig(t, Limits{})
	r, key := g.keys(g.token("mine/")), []byte("other")
	span := kv.KeySpan(key)
	scan, watch := kv.ScanRequest{Start: span.Start, End: span.End}, kv.WatchRequest{Spans: []kv.Span{span}}
	var watched error
	for _, watched = range r.Watch(watch) {
		break
	}
	unlisted := put("mine/a")
	unlisted.Then[0].Kind = 99
	for name, err := range map[string]error{
		"Get":           errOf(r.Get(key, kv.ReadOptions{})),
		"Read":          errOf(r.Read(key, Read{})),
		"MultiGet":      errOf(r.MultiGet([][]byte{[]byte("mine/a"), key}, kv.ReadOptions{})),
		"Cut":           errOf(r.Cut(span)),
		"Scan":          errOf(r.Scan(scan, kv.ScanBytesMax)),
		"StreamPage":    errOf(r.StreamPage(scan, true)),
		"Watch":         watched,
		"NextChanges":   errOf(r.NextChanges(watch, Filter{}, time.Second)),
		"Txn":           errOf(r.Txn(put("other"), Write{})),
		"a wait":        errOf(r.Txn(put("other"), Write{Wait: time.Second})),
		"a fence":       errOf(r.Txn(put("mine/a"), Write{Fences: []*kvpb.Guard{Fence(key, 1)}})),
		"unlisted kind": errOf(r.Txn(unlisted, Write{})),
		"Batch":         errOf(r.Batch([]*kvpb.Txn{put("mine/a"), put("other")}, Write{})),
		"DeleteRange":   errOf(r.DeleteRange(span, Write{})),
	} {
		if kv.CodeOf(err) != kv.CodeForbidden {
			t.Errorf("%s: %v", name, err)
		}
	}
	if n := g.data.Len(); n != 0 {
		t.Errorf("%d keys were written", n)
	}
	if _, err := r.Txn(put("mine/a"), Write{}); err != nil {
		t.Errorf("its own key: %v", err)
	}
}

func TestEndReleasesEverythingAndCounts(t *testing.T) {
	g, conn := newRig(t, Limits{DataPerClient: 1, StreamsPerClient: 1, WatchesPerClient: 1}), connFrom("10.0.0.1")
	g.Admit(conn)
	idle := g.Figures()
	for range 2 { // the second request needs the client's share that the first one had
		r, err := g.begin(Info{Need: NeedKeys, Op: kv.ClientScan, Place: g.PlaceOf(conn)}, g.root)
		if err := errors.Join(err, r.HoldBody(Body{Size: 10, Whole: 10, Declared: true}), r.OpenStream(), r.HoldAnswer(streamPageBytes), r.EnterWatch()); err != nil {
			t.Fatal(err)
		}
		if f := g.Figures(); f.Data != 0 || f.Streams != 1 || f.Watches != 1 || f.BodyBytes != 10 || f.AnswerBytes != streamPageBytes {
			t.Errorf("during the request: %+v", f)
		}
		ctx := r.Context()
		r.End(kv.CodeTimeout, kv.OutcomeNone)
		r.End("", "") // does nothing
		if f := g.Figures(); f != idle || ctx.Err() == nil {
			t.Errorf("after the request: %+v, context: %v", f, ctx.Err())
		}
	}
	if len(g.counted) != 2 || g.counted[0].Op != kv.ClientScan || g.counted[0].Code != kv.CodeTimeout {
		t.Errorf("counted: %+v", g.counted)
	}
}

func TestWhatIsAudited(t *testing.T) {
	g := newRig(t, Limits{})
	for name, c := range map[string]struct {
		info  Info
		token string
		code  kv.Code
		audit bool
	}{
		"a write of keys":         {Info{Need: NeedKeys, Changes: true}, g.root, "", false},
		"an administrator looks":  {Info{Need: NeedAdmin}, g.root, "", false},
		"a change of the cluster": {Info{Need: NeedAdmin, Changes: true}, g.root, "", true},
		"too weak a token":        {Info{Need: NeedAdmin}, g.token("a"), kv.CodeForbidden, true},
		"an unknown token":        {Info{Need: NeedKeys}, "unknown", kv.CodeUnauthenticated, true},
		"no need is declared":     {Info{}, g.root, kv.CodeForbidden, true},
	} {
		r, err := g.begin(c.info, c.token)
		if s := r.End(kv.CodeOf(err), kv.OutcomeNone); kv.CodeOf(err) != c.code || s.Audit != c.audit {
			t.Errorf("%s: %v, audited: %t", name, err, s.Audit)
		}
	}
}

// Shards remember request ids. If they changed, a retry across an upgrade would be applied twice.
func TestRequestIDs(t *testing.T) {
	r, w := &Request{g: New(Options{})}, &Write{Key: "order-1", Fingerprint: 7}
	if id := r.id(w); id.Hi != 0x6a46def5c5698e96 || id.Lo != 0x7717b55abac5d972 || id.Fingerprint != 7 {
		t.Errorf("without a token: %x %x %d", id.Hi, id.Lo, id.Fingerprint)
	}
	g := newRig(t, Limits{})
	if a, b := g.keys(g.root).id(w), g.keys(g.token("")).id(w); a.Hi == b.Hi {
		t.Error("two callers share an id")
	}
	if id := r.id(&Write{}); id != nil {
		t.Errorf("without a key: %v", id)
	}
}
