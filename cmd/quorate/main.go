// Command quorate is the whole of Quorate in one binary: the server, a local
// cluster, the command line and the benchmark.
package main

import (
	"context"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"

	_ "golang.org/x/crypto/x509roots/fallback" // for systems without certificate authorities, such as the container image

	"github.com/quorate-db/quorate/internal/etcdapi"
)

// release is the version of this binary; the linker sets it.
var release = ""

// heapSampleBytes is how much is allocated between two samples of the heap profile, unless GODEBUG sets that.
// Go's default of 512 KiB costs a busy node almost 1 % of its CPU time.
const heapSampleBytes = 4 << 20

func main() {
	if !strings.Contains(os.Getenv("GODEBUG"), "memprofilerate=") {
		runtime.MemProfileRate = heapSampleBytes
	}
	etcdapi.UseStandardLog()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// After the first signal, a second one kills the process in case stopping takes too long.
	context.AfterFunc(ctx, stop)
	code := run(ctx, os.Args[1:], streams{os.Stdin, os.Stdout, os.Stderr}, os.LookupEnv)
	stop()
	os.Exit(code)
}
