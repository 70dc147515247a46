package main

import (
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"strings"
)

var errUnfit = errors.New("the overlay does not fit this Go")

var (
	//go:embed runtime.go.txt
	runtimeFile string
	//go:embed maps.go.txt
	mapsFile string
)

// patch replaces a text in the files that match a pattern. In the new text, & stands for the old one.
type patch struct{ files, old, new string }

// patches call the functions of runtime.go.txt and maps.go.txt, which give the reasons. They are
// written for Go 1.26.
var patches = []patch{
	{"runtime/extern.go", "return buildVersion", `& + " replay"`},

	{"runtime/synctest.go", "\tgp.bubble = bubble\n", "\treplayBegin()\n\tdefer replayEnd()\n&"},
	{"runtime/synctest.go", "\t\tbubble.now = next\n", "&\t\treplayCollect(bubble)\n"},
	{"sync/pool.go", "func poolCleanup() {", "func poolCleanup() {}\n\nfunc _() {"},

	{"runtime/proc.go", "func runqput(pp *p, gp *g, next bool) {\n", "&\tif replayReady(gp) { return }\n"},
	{"runtime/proc.go", "if preempted && sched.gcwaiting.Load() {", "if gp.bubble != nil { replayYield(gp, preempted) } else &"},
	{"runtime/proc.go", "func goschedguarded() {\n", "&\tif getg().bubble != nil { return }\n"}, // preemption while a large object is cleared
	{"runtime/proc.go", "\t// Poll network.\n", "\tif gp := replay.queue.pop(); gp != nil { return gp, false, false }\n&"},
	{"runtime/proc.go", "\t\t// Drop allpLock so we can take sched.lock.\n", "\t\tif replay.running.Load() { continue }\n&"},
	{"runtime/sema.go", "func internal_sync_nanotime() int64 {\n", "&\tif b := getg().bubble; b != nil { return b.now }\n"},

	{"runtime/rand.go", "\tglobalRand.state.Init(*seed)\n", "\tclear(seed[:])\n&"},
	{"runtime/rand.go", "func rand() uint64 {", "func rand() uint64 { return replayRand() }\n\nfunc _() uint64 {"},
	{"runtime/rand.go", "mp.cheaprand = rand()", "mp.cheaprand = bootstrapRand()"},
	{"runtime/select.go", "cheaprandn(uint32(norder + 1))", "randn(uint32(norder + 1))"},
	{"runtime/time.go", "t.rand = cheaprand()", "t.rand = rand32()"},

	// A select starts the timers of its channels in the order of their sort keys.
	{"runtime/chan.go", "\tbubble   *synctestBubble\n", "&\tnumber uintptr\n"},
	{"runtime/chan.go", "\tc.elemtype = elem\n", "&\tc.number = replayNextNumber()\n"},
	{"runtime/select.go", "return uintptr(unsafe.Pointer(c))", "return c.number"},

	{"internal/runtime/maps/*.go", "m.seed = uintptr(rand())", "m.seed = 1"},
	{"internal/runtime/maps/*.go", "typ.Hasher(", "hashKey(typ, "},
}

// patched returns the files that replace or join those of Go's source tree, by their names in it.
func patched(source fs.FS) (map[string]string, error) {
	files := map[string]string{"runtime/replay.go": runtimeFile, "internal/runtime/maps/replay.go": mapsFile}
	for _, p := range patches {
		names, err := fs.Glob(source, p.files)
		if err != nil {
			return nil, err
		}
		found := 0
		for _, name := range names {
			text, ok := files[name]
			if !ok {
				data, err := fs.ReadFile(source, name)
				if err != nil {
					return nil, err
				}
				text = string(data)
			}
			if n := strings.Count(text, p.old); n > 0 {
				found += n
				files[name] = strings.ReplaceAll(text, p.old, strings.ReplaceAll(p.new, "&", p.old))
			}
		}
		if found == 0 || found > 1 && len(names) == 1 {
			return nil, fmt.Errorf("%w: %s has %q %d times: update internal/testing/replay/patch.go", errUnfit, p.files, p.old, found)
		}
	}
	return files, nil
}
