package meta

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

func tokenOrder(id int, role kv.TokenRole) kv.TokenOrder {
	return kv.TokenOrder{ID: fmt.Sprintf("%016x", id), Hash: kv.TokenHash{byte(id), 1}, Name: "n", Grants: []kv.Grant{{Role: role}}}
}

func cmdToken(o kv.TokenOrder) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_CreateToken{CreateToken: TokenOrderToProto(&o)}}
}

func cmdRevoke(id string) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_RevokeToken{RevokeToken: &metapb.RevokeToken{Id: id}}}
}

func refusedAs(t *testing.T, r *metapb.Result, code kv.Code) {
	t.Helper()
	if kv.Code(r.Error.GetCode()) != code {
		t.Errorf("%v, want %q", r.Error, code)
	}
}

func TestTokensComeAndGo(t *testing.T) {
	d := newDriver()
	refusedAs(t, d.Do(t, cmdToken(tokenOrder(1, kv.RoleAdmin))), kv.CodeConflict) // not founded
	d = founded(t)
	order := tokenOrder(2, kv.RoleReader)
	order.Grants = []kv.Grant{{Role: kv.RoleReader, Prefix: []byte("a\xff")}, {Role: kv.RoleWriter, Prefix: []byte("b"), Deny: true}}
	order.TTLMs, order.Rate = 1000, 2.5
	at := int64(d.Index) + 1
	made := TokenFromProto(d.Do(t, cmdToken(order)).Token)
	if made.CreatedMs != at || made.ExpiresMs != at+1000 || made.Rate != 2.5 || made.Hash != order.Hash || made.Root ||
		!slices.EqualFunc(made.Grants, order.Grants, func(a, b kv.Grant) bool {
			return a.Role == b.Role && bytes.Equal(a.Prefix, b.Prefix) && a.Deny == b.Deny
		}) {
		t.Fatalf("%+v", made)
	}
	before := d.M.State()
	if again := TokenFromProto(d.Do(t, cmdToken(order)).Token); again.CreatedMs != at || d.M.State() != before {
		t.Errorf("the same order again: %+v", again)
	}
	other := order
	other.Hash[5]++
	refusedAs(t, d.Do(t, cmdToken(other)), kv.CodeConflict)
	bad := order
	bad.Grants = nil
	refusedAs(t, d.Do(t, cmdToken(bad)), kv.CodeInvalid)
	short := TokenOrderToProto(&order)
	short.Token.Hash = short.Token.Hash[:31]
	refusedAs(t, d.Do(t, &metapb.Command{Body: &metapb.Command_CreateToken{CreateToken: short}}), kv.CodeInvalid)
	refusedAs(t, d.Do(t, &metapb.Command{Body: &metapb.Command_CreateToken{}}), kv.CodeInvalid)

	if r := d.Do(t, cmdRevoke("0000000000000009")); r.Error != nil || r.Token != nil {
		t.Errorf("revoke what is not there: %v", r)
	}
	if r := d.Do(t, cmdRevoke(order.ID)); r.Error != nil || r.Token.GetId() != order.ID || len(d.M.State().Tokens().All()) != 0 {
		t.Errorf("revoke: %v, left %v", r, d.M.State().Tokens().All())
	}
}

func TestBootstrapIsOnce(t *testing.T) {
	d := founded(t)
	root := tokenOrder(1, kv.RoleAdmin)
	root.Bootstrap = true
	if r := d.Do(t, cmdToken(root)); r.Error != nil || !r.Token.Root || !d.M.State().Tokens().Bootstrapped() {
		t.Fatal(r)
	}
	second := tokenOrder(2, kv.RoleAdmin)
	second.Bootstrap = true
	refusedAs(t, d.Do(t, cmdToken(second)), kv.CodeConflict)
	refusedAs(t, d.Do(t, cmdRevoke(root.ID)), kv.CodeConflict) // the last administrator
	d.Do(t, cmdToken(tokenOrder(3, kv.RoleAdmin)))
	d.Do(t, cmdRevoke(root.ID))
	refusedAs(t, d.Do(t, cmdToken(second)), kv.CodeConflict) // though the first is gone
	if all := d.M.State().Tokens().All(); len(all) != 1 || all[0].ID != tokenOrder(3, "").ID {
		t.Errorf("%+v", all)
	}
}

func TestTokensAreBounded(t *testing.T) {
	d := founded(t)
	const begin = 10_000
	at := int64(begin)
	d.Clock = func() time.Time { return time.UnixMilli(at) }
	create := func(id int, ttl int64) *metapb.Result {
		o := tokenOrder(id, kv.RoleReader)
		o.TTLMs = ttl
		return d.Do(t, cmdToken(o))
	}
	for i := range kv.TokensMax {
		if r := create(i+1, 1000*int64(i%2+1)); r.Error != nil {
			t.Fatal(i, r.Error)
		}
	}
	refusedAs(t, create(99999, 0), kv.CodeConflict)
	at = begin + 1500 // half of them have expired, and make room at once
	create(99999, 0)
	if n := len(d.M.State().Tokens().All()); n != kv.TokensMax/2+1 {
		t.Errorf("%d tokens", n)
	}
	at = begin + 2000 + expiredKept // there is room: the others are still listed
	create(99998, 0)
	if n := len(d.M.State().Tokens().All()); n != kv.TokensMax/2+2 {
		t.Errorf("%d tokens", n)
	}
	at++
	create(99997, 0)
	if n := len(d.M.State().Tokens().All()); n != 3 {
		t.Errorf("%d tokens", n)
	}
}

func TestTokensAreInSnapshots(t *testing.T) {
	d := foundedAtFirstLevel(t)
	root := tokenOrder(1, kv.RoleAdmin)
	root.Bootstrap = true
	d.Do(t, cmdToken(root))
	d.Do(t, cmdToken(tokenOrder(2, kv.RoleWriter)))
	var b bytes.Buffer
	image, _ := d.M.Image()
	if _, err := image.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	if plain := foundedAtFirstLevel(t).M.current.Load(); plain.format() != 1 || b.Bytes()[len(imageMagic)+3] != 2 {
		t.Error("a release that knows no tokens would take this image")
	}
	restored := NewMachine()
	if err := restore(restored, &b); err != nil {
		t.Fatal(err)
	}
	set := restored.State().Tokens()
	if all := set.All(); !set.Bootstrapped() || len(all) != 2 || !all[0].Root || all[1].Hash != tokenOrder(2, "").Hash || !set.Has(root.ID) || set.Has("x") {
		t.Errorf("%+v", set)
	}
	for name, spoil := range map[string]func(p *metapb.State){
		"order":  func(p *metapb.State) { slices.Reverse(p.Tokens) },
		"hash":   func(p *metapb.State) { p.Tokens[0].Hash = nil },
		"grants": func(p *metapb.State) { p.Tokens[0].Grants[0].Role = 9 },
	} {
		p := proto.CloneOf(d.M.State().toProto())
		spoil(p)
		if _, err := FromProto(p); err == nil {
			t.Errorf("%s: a spoilt state is taken", name)
		}
	}
}
