package peer

import (
	"errors"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

func TestAdmitSeesTheProtocol(t *testing.T) {
	var n Loopback
	n.started(t, 1, func(o *Options) {
		o.Admit = func(member PeerInfo) error {
			if member.Protocol == ProtocolFirst {
				return errors.New("too old")
			}
			return nil
		}
	})
	for _, tc := range []struct {
		version   uint16
		byAddress bool
		refusal   string
	}{{ProtocolFirst, false, "too old"}, {ProtocolFirst, true, ""}, {protocolMax, false, ""}} {
		answer := rawDial(t, n.Address(1)).greet(t, func(g *greeting) { g.versionMax, g.byAddress = tc.version, tc.byAddress })
		if answer.text != tc.refusal || (answer.kind == greetRefusal) != (tc.refusal != "") {
			t.Errorf("%+v: got %+v", tc, answer)
		}
	}
}

func TestDiallerAsksAdmit(t *testing.T) {
	var n Loopback
	n.started(t, 2)
	a := n.started(t, 1, func(o *Options) { o.Admit = func(PeerInfo) error { return errors.New("too old") } })
	wantErr(t, await(t, "refusal", ask(a, 2, MethodTerms, nil, patience)).err, kv.CodeUnavailable, kv.OutcomeNotApplied)
	eventually(t, "log", func() bool { return n.Log.has("WARN", "too old") })
}
