package adapter

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/kv"
)

// Every error value that the library exports must be in the table.
func TestErrorTableIsTotal(t *testing.T) {
	dir, err := exec.Command("go", "list", "-f", "{{.Dir}}", "github.com/hashicorp/raft").Output()
	if err != nil {
		sample.Unavailable(t, "cannot find the library's source: %v", err)
	}
	files, err := filepath.Glob(filepath.Join(strings.TrimSpace(string(dir)), "*.go"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no source: %v", err)
	}
	exported := 0
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range parsed.Decls {
			exported += exportedErrors(decl)
		}
	}
	inTable := map[error]bool{}
	for _, row := range raftErrors {
		inTable[row.err] = true
	}
	if exported != len(inTable) || len(inTable) != len(raftErrors) {
		t.Errorf("the library exports %d errors, the table has %d, %d of them different", exported, len(raftErrors), len(inTable))
	}
}

func exportedErrors(decl ast.Decl) int {
	n := 0
	if vars, ok := decl.(*ast.GenDecl); ok && vars.Tok == token.VAR {
		for _, spec := range vars.Specs {
			for _, name := range spec.(*ast.ValueSpec).Names {
				if strings.HasPrefix(name.Name, "Err") {
					n++
				}
			}
		}
	}
	return n
}

func TestErrorTable(t *testing.T) {
	id := testEnvelope.From
	for _, tc := range []struct {
		err     error
		index   uint64
		code    kv.Code
		outcome kv.Outcome
	}{
		{raft.ErrNotLeader, 0, kv.CodeNotLeader, kv.OutcomeNotApplied},
		{raft.ErrEnqueueTimeout, 0, kv.CodeTimeout, kv.OutcomeNotApplied},
		{raft.ErrLeadershipTransferInProgress, 0, kv.CodeUnavailable, kv.OutcomeNotApplied},
		{raft.ErrAbortedByRestore, 7, kv.CodeUnavailable, kv.OutcomeNotApplied},
		{raft.ErrLeadershipLost, 7, kv.CodeOutcomeUnknown, kv.OutcomeUnknown},
		{raft.ErrRaftShutdown, 0, kv.CodeUnavailable, kv.OutcomeNotApplied},
		{raft.ErrRaftShutdown, 7, kv.CodeOutcomeUnknown, kv.OutcomeUnknown},
		{errors.New("disk full"), 7, kv.CodeOutcomeUnknown, kv.OutcomeUnknown},
		{fmt.Errorf("wrapped: %w", raft.ErrNotLeader), 0, kv.CodeNotLeader, kv.OutcomeNotApplied},
	} {
		e := raftError(id, tc.err, tc.index)
		if e.Code != tc.code || e.Outcome != tc.outcome || e.Shard != id.Shard || !errors.Is(e, tc.err) {
			t.Errorf("%v at %d: got %s, %q, shard %s", tc.err, tc.index, e.Code, e.Outcome, e.Shard)
		}
	}
}
