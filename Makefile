# `make` without a target lists the targets.

GO      ?= go
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
BINARY  ?= bin/quorate
LDFLAGS := -s -w -X main.release=$(VERSION)

.PHONY: help build install release vulncheck test check replay soak deps bench-compare bench-scale bench-regions proto clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-14s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

# With gRPC's tracing pages, the linker would keep every unused method: 8 MB of the binary.
# scripts/lib.sh has the same flags, so the tests reuse what these targets compile.
BUILDFLAGS := -trimpath -tags grpcnotrace -gcflags=all=-dwarf=false -ldflags '$(LDFLAGS)'

build: ## bin/quorate, one static binary
	CGO_ENABLED=0 $(GO) build $(BUILDFLAGS) -o $(BINARY) ./cmd/quorate

install: ## the same binary, in Go's bin directory
	CGO_ENABLED=0 $(GO) install $(BUILDFLAGS) ./cmd/quorate

release: ## dist/: archives for Linux and macOS, .deb, .rpm and checksums
	./scripts/release.sh '$(VERSION)'

test: ## format, short unit tests, and a smoke test with three real nodes: six minutes uncached
	./scripts/test.sh fmt short smoke

check: test ## all checks that a change must pass: 40 minutes uncached
	./scripts/test.sh blackbox upgrade hostile clients etcd install dashboards browser docker helm openapi unit race \
		+ compile sim planted lint linters

replay: ## repeat a simulation, with the nodes' logs: make replay TEST=TestCampaign SEED=7
	@./scripts/sim.sh --replay '$(TEST)' '$(SEED)'

vulncheck: ## look for known vulnerabilities in the code that is used (needs the network)
	"$$($(GO) -C tools/release tool -n govulncheck)" ./...

soak: ## new seeds, fuzzing, Kubernetes, scale, latencies under attack: hours
	./scripts/soak.sh

deps: ## install what the tests need (Debian packages, as root)
	./scripts/deps.sh

bench-compare: build ## Quorate beside etcd; writes bench/results/etcd.md. BENCH=-quick is short
	./scripts/bench-compare.sh $(BENCH)

bench-scale: build ## both on 3 to 12 small machines (as root); writes bench/results/scale.md
	./scripts/bench-compare.sh -suites growth,scale,keyspaces,overload,floods $(BENCH)

bench-regions: ## round trips of requests between distant regions, on this machine
	$(GO) test -count=1 -v -tags blackbox,regions -run TestBenchRegions ./test/blackbox

proto: ## regenerate the protocol buffers (needs protoc)
	./scripts/proto.sh

clean: ## remove build output
	rm -rf bin dist tmp
