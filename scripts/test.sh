#!/usr/bin/env bash
# test.sh STEP… [+ STEP…]: runs steps of the tests, also after failures. The steps after the + run beside
# the others at a low priority, and use the CPU time that those leave while they wait.
# It writes the output of each step to tmp/test/STEP.log, and prints the relevant lines of all failures
# at the end. A step that cannot run prints "SKIP" and the reason. If CI is set, that is a failure.
. "$(dirname "$0")/lib.sh"

logs=tmp/test
# CI stops after 90 minutes. This script must have printed its summary before.
all_minutes=70

# Property tests try the same cases in every run. `make soak` tries others.
export RAPID_SEED=${RAPID_SEED:-1}

# binary: builds the binary that all tests with real processes run, as a release does.
binary() { make -s build VERSION=dev BINARY=bin/quorate-test && export QUORATE_BINARY=$PWD/bin/quorate-test; }

# go_test ARGUMENT…: go test without go vet, which the step lint runs.
go_test() { go test -vet=off "$@"; }

# processes ARGUMENT…: runs tests with real processes. They mostly wait, so several run at once.
processes() { binary && go_test -count=1 -parallel 6 -tags "$tags,blackbox" "$@"; }

# The steps, with their limits in minutes. A Go test has a shorter timeout than its step, so
# that Go prints the stacks first.
declare -A limits=(
  [fmt]=2 [short]=15 [smoke]=8 [unit]=15 [race]=25
  [upgrade]=15 [blackbox]=25 [hostile]=10 [etcd]=20 [install]=15 [dashboards]=8 [browser]=12 [docker]=12 [openapi]=12
  [compile]=45 [lint]=45 [linters]=20 [sim]=45 [planted]=45
  [clients]=10 [helm]=25 [kubernetes]=30 [fuzz]=15
)

step_fmt() {
  local bad
  bad=$(gofmt -l $(git ls-files -co --exclude-standard '*.go' | grep -v '\.pb\.go$'))
  [ -z "$bad" ] || { printf 'not formatted: run gofmt -w on\n%s\n' "$bad"; return 1; }
}

# all_but PATTERN: prints the packages with tests whose path does not match.
all_but() { go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... | grep -vE "$1"; }

# The tests of many packages wait more than they compute.
at_once=$((2 * $(getconf _NPROCESSORS_ONLN)))

step_short() { go_test -p "$at_once" -short -timeout 10m $(all_but '/testing/sim$'); }

step_smoke() { processes -timeout 4m -run '^TestSmoke$' ./test/blackbox; }

step_lint() {
  go vet -tags "$tags,blackbox,docker,contract" ./...
  go vet -tags "$tags,planted" ./raftnode/... ./store/... ./internal/testing/sim/...
  # With the tests' build tags; otherwise code that only they use is reported as unused.
  "$(tool staticcheck)" -tags "$tags,blackbox,docker,contract" ./...
  go mod tidy -diff
  go -C test/browser vet ./...
  go -C test/browser mod tidy -diff
}

step_linters() { ./scripts/linters.sh; }

# The tests that do less with -short, in full.
step_unit() {
  go run ./internal/testing/sample/sized $(all_but '/testing/sim$') >"$logs/sized"
  xargs -L 1 -P "$(getconf _NPROCESSORS_ONLN)" go test -vet=off -timeout 8m <"$logs/sized"
}

# The race detector needs cgo. The tag keeps Pebble on the zstd of the release.
race_flags=(-race -tags "$tags,pebblegozstd")
raced() { all_but '/cmd/|/test/|/bench/etcd$|/internal/arch$'; }

# Compiles what the step race needs, while other steps wait.
step_compile() { ! command -v gcc >/dev/null || CGO_ENABLED=1 go list "${race_flags[@]}" -test -export $(raced) >/dev/null; }

# The commit chooses a tenth of the scenarios. They run on Go's own scheduler here.
step_race() {
  command -v gcc >/dev/null || { echo "SKIP race: no C compiler"; return; }
  QUORATE_SIM_SAMPLE=$(git rev-list --count HEAD) CGO_ENABLED=1 go_test "${race_flags[@]}" -p "$at_once" -short -timeout 20m $(raced)
}

step_sim() {
  ./scripts/sim.sh -timeout 40m -skip '^TestPlanted'
  QUORATE_SIM_TWICE=1 QUORATE_SIM_FIRST=101 QUORATE_SIM_SEEDS=2 QUORATE_SIM_OPS=1000 ./scripts/sim.sh -timeout 20m -run '^Test(Sick)?Campaign$'
}

# The tests must find faults that are planted in the code: a test that cannot fail proves nothing.
step_planted() {
  ./scripts/sim.sh -timeout 40m -run '^TestPlanted'
  rm -rf tmp/planted && go run ./internal/testing/plant tmp/planted
  go_test -count=1 -timeout 20m -tags "$tags,planted" -overlay tmp/planted/overlay.json -run TestPlanted ./raftnode ./store
}

step_fuzz() { ./scripts/fuzz.sh 3s; }

step_openapi() {
  go_test -timeout 5m -tags "$tags,contract" ./httpd
  binary && ./scripts/openapi.sh
}

step_upgrade() { binary && ./scripts/upgrade.sh; }

step_blackbox() {
  command -v python3 >/dev/null || echo "SKIP the Python client in blackbox: no python3"
  command -v ccache >/dev/null || echo "SKIP ccache in blackbox: no ccache"
  processes -timeout 22m -skip '^TestSmoke$|^TestRelease(Rolls|Of)' ./test/blackbox
}

# The suite for all clients, and the JavaScript client's package.
step_clients() { processes -timeout 8m ./test/clients; }

# The Helm chart. This step also vets its module.
step_helm() {
  go -C test/helm mod tidy -diff
  go -C test/helm vet ./...
  binary && go -C test/helm test -vet=off -count=1 -timeout 20m ./...
}

step_hostile() { processes -timeout 8m ./test/hostile; }

# Programs written for etcd. This step also vets their module, and that of the benchmarks beside etcd.
step_etcd() {
  go -C bench/etcd mod tidy -diff
  go -C bench/etcd vet ./...
  for name in etcdctl patroni pg_ctlcluster; do command -v $name >/dev/null || { echo "SKIP etcd: no $name"; return; }; done
  go -C test/etcd mod tidy -diff
  go -C test/etcd build -o "$PWD/bin/etcd" go.etcd.io/etcd/server/v3
  binary && REAL_ETCD=$PWD/bin/etcd go -C test/etcd test -vet=all -count=1 -timeout 8m ./...
}

# Kubernetes' storage layer and API server. Compiling them takes many minutes.
step_kubernetes() { binary && go -C test/etcd test -vet=all -count=1 -timeout 8m -tags "$tags,kubernetes" -run 'Kubernetes|APIServer' .; }

step_install() {
  for name in dpkg rpm man systemd-analyze nginx; do command -v $name >/dev/null || echo "SKIP a part of install: no $name"; done
  [ "$(id -u)" = 0 ] || echo "SKIP a part of install: not root"
  processes -timeout 13m ./test/install
}

step_dashboards() {
  command -v promtool >/dev/null || { echo "SKIP dashboards: no promtool"; return; }
  processes -timeout 6m ./test/dashboards
}

step_browser() {
  command -v chromium >/dev/null || { echo "SKIP browser: no Chromium"; return; }
  binary && go -C test/browser test -vet=off -count=1 -timeout 10m ./...
}

step_docker() {
  docker info >/dev/null 2>&1 || { echo "SKIP docker: no Docker engine answers"; return; }
  binary && go_test -count=1 -timeout 10m -tags "$tags,docker" ./test/docker
}

if [ "${1-}" = --only ]; then # one step, in its own process, so that it can be stopped
  "step_$2"
  exit
fi

# run NICENESS STEP…: runs steps one after another, and leaves STEP.failed for each that fails.
run() {
  local name begin code limit left result cpu TIMEFORMAT='%0U + %0S'
  for name in "${@:2}"; do
    begin=$SECONDS code=0 limit=$((limits[$name] * 60)) left=$((all_minutes * 60 - SECONDS))
    [ "$left" -gt "$limit" ] || limit=$((left > 1 ? left : 1))
    cpu=$({ time nice -n "$1" timeout -k 10 "$limit" "$0" --only "$name" </dev/null >"$logs/$name.log" 2>&1; } 2>&1) || code=$?
    case $code in
    0) result=ok ;;
    124 | 137) result="FAILED: not over in time" ;;
    *) result=FAILED ;;
    esac
    if [ "$code" = 0 ] && [ -n "${CI-}" ] && grep -q '^SKIP ' "$logs/$name.log"; then
      code=1 result="FAILED: CI must not skip a check"
    fi
    printf '%-11s%5d s, %4d s of CPU time  %s\n' "$name" $((SECONDS - begin)) $((${cpu##*$'\n'})) "$result"
    grep '^SKIP ' "$logs/$name.log" || true
    [ "$code" = 0 ] || touch "$logs/$name.failed"
  done
}

mkdir -p "$logs"
first=() beside=() plus=
for name in "$@"; do
  [ "$name" != + ] || { plus=1; continue; }
  [ -n "${limits[$name]-}" ] || { echo "no step is called $name: ${!limits[*]}"; exit 2; }
  rm -f "$logs/$name".{log,failed}
  if [ -z "$plus" ]; then first+=("$name"); else beside+=("$name"); fi
done
run 10 "${beside[@]}" &
run 0 "${first[@]}"
wait
printf '%-11s%5d s\n' all "$SECONDS"
failed=()
for name in "${first[@]}" "${beside[@]}"; do
  [ ! -e "$logs/$name.failed" ] || failed+=("$name")
done
[ ${#failed[@]} = 0 ] && exit

# The limit for the output of all failures together: CI keeps only the last lines.
lines=$((100 / ${#failed[@]}))
for name in "${failed[@]}"; do
  say "$name failed: $logs/$name.log"
  why=$(awk -f scripts/failures.awk "$logs/$name.log" | head -n "$lines")
  printf '%s\n' "${why:-$(tail -n "$lines" "$logs/$name.log")}"
done | cut -c 1-400
say "failed: ${failed[*]}"
exit 1
