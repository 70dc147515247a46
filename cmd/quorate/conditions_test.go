package main

import (
	"maps"
	"strings"
	"testing"
)

// TestConditionsAreNeverDropped runs command lines that look conditional, or whose bytes the server
// refuses. Each must end as a usage error and leave the key alone.
func TestConditionsAreNeverDropped(t *testing.T) {
	n := startNode()
	defer n.server.Close()
	base := map[string]string{"QUORATE_ENDPOINT": n.server.URL}
	transcript("put k old", "", base)
	for _, c := range []struct{ line, stdin, emptyVariable string }{
		{line: "txn", stdin: `{"then":[{"op":"put","key":"k","value":"new","if_match":""}]}`},
		{line: "txn", stdin: `{"then":[{"op":"put","key":"k","value":"new","if_match":null}]}`},
		{line: "txn", stdin: `{"then":[{"op":"put","key":"k","value":"new","if_absent":null}]}`},
		{line: "txn", stdin: `{"if":[{"key":"k","exists":false}],"if":[],"then":[{"op":"put","key":"k","value":"new"}]}`},
		{line: "txn", stdin: `{"then":[{"op":"put","key":"k"}]}`},
		{line: "txn", stdin: `{"then":[{"op":"put","key":"k","value":"new","ttl":""}]}`},
		{line: "txn", stdin: "{\"then\":[{\"op\":\"put\",\"key\":\"k\",\"value\":\"gr\xfcn\"}]}"},
		{line: "txn", stdin: "\ufeff{\"then\":[{\"op\":\"put\",\"key\":\"k\",\"value\":\"gr\xfcn\"}]}"},
		{line: "put k new --if-match ''"},
		{line: "put k new --if-match 0"},
		{line: "put k new --idempotency-key ''"},
		{line: "del k --if-match ''"},
		{line: "del --start a --end ''"},
		{line: "del --start '' --end z"},
		{line: "restore nowhere --prefix ''"},
		{line: "token create --name t --role writer --prefix ''"},
		{line: "config set history=1h --revision 0"},
		{line: "put k new", emptyVariable: "QUORATE_IF_MATCH"},
		{line: "put k new", emptyVariable: "QUORATE_IF_ABSENT"},
		{line: "put k new", emptyVariable: fenceVariable},
		{line: "rm k", emptyVariable: fenceVariable},
	} {
		env := maps.Clone(base)
		env[c.emptyVariable] = ""
		if got := transcript(c.line, c.stdin, env); !strings.HasPrefix(got, "exit 2\n") || strings.Contains(got, "unknown flag") {
			t.Errorf("%+v: %s", c, got)
		}
		if got := transcript("get k", "", env); got != "exit 0\n  old\n" {
			t.Fatalf("%+v: the key is now: %s", c, got)
		}
	}
}

// TestTxnTakesWhatTheServerTakes: also forms that client.Txn does not have, and a byte-order mark.
func TestTxnTakesWhatTheServerTakes(t *testing.T) {
	n := startNode()
	defer n.server.Close()
	env := map[string]string{"QUORATE_ENDPOINT": n.server.URL}
	body := "\ufeff" + `{"then":[{"op":"put","key":"k","value":"new","if_match":"*"}]}` + "\r\n"
	if got := transcript("txn", body, env); !strings.HasPrefix(got, "exit 4\n") {
		t.Errorf("without the key: %s", got)
	}
	transcript("put k old", "", env)
	if got := transcript("txn", body, env); !strings.Contains(got, `"created": false`) {
		t.Errorf("with the key: %s", got)
	}
}
