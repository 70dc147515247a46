package main

import (
	"strings"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

func TestStoppingIsNotSafe(t *testing.T) {
	n := startNode()
	defer n.server.Close()
	n.unsafe.Store(kv.Errorf(kv.CodeConflict, kv.OutcomeNone, "node south does not report"))
	for line, want := range map[string][]string{
		"drain north --timeout 1s": {"exit 4", "! waiting: node south does not report", "'quorate drain north --undo'"},
		"drain north --no-wait":    {"exit 0", "! warning: node south does not report"},
		"nodes ok-to-stop north":   {"exit 4", "! quorate: node south does not report"},
		"nodes ok-to-stop other":   {"exit 3"},
	} {
		got := transcript(line, "", n.env())
		for _, part := range want {
			if !strings.Contains(got, part) {
				t.Errorf("%s: want %q in\n%s", line, part, got)
			}
		}
	}
	s := n.start(t, "nodes ok-to-stop north --wait 1h")
	s.talk.await(t, "waiting: node south does not report")
	n.unsafe.Store(nil)
	if code := <-s.code; code != exitOK {
		t.Errorf("exit %d", code)
	}
}
