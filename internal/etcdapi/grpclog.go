package etcdapi

import (
	"io"
	"log"
	"os"
	"strconv"
	"strings"

	"google.golang.org/grpc/grpclog"
)

// UseStandardLog sends gRPC's messages to package log. By default gRPC writes to standard error, which
// may block. Call it before any other use of gRPC.
func UseStandardLog() {
	info, warnings, failures := io.Discard, io.Discard, io.Discard
	switch strings.ToLower(os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL")) { // each writer also gets the higher levels
	case "info":
		info = standardLog{}
	case "warning":
		warnings = standardLog{}
	case "", "error":
		failures = standardLog{}
	}
	verbosity, _ := strconv.Atoi(os.Getenv("GRPC_GO_LOG_VERBOSITY_LEVEL"))
	grpclog.SetLoggerV2(grpclog.NewLoggerV2WithVerbosity(info, warnings, failures, verbosity))
}

// standardLog writes to the current output of package log.
type standardLog struct{}

func (standardLog) Write(line []byte) (int, error) { return log.Writer().Write(line) }
