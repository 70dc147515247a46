#!/usr/bin/env bash
# test.sh STEP…: runs steps of the tests, also after failures. It writes the output of each
# step to tmp/test/STEP.log, and prints the relevant lines of all failures at the end.
# A step that cannot run prints "SKIP" and the reason. If CI is set, that is a failure.
. "$(dirname "$0")/lib.sh"

logs=tmp/test
# CI stops after 90 minutes. This script must have printed its summary before.
all_minutes=80

# Property tests try the same cases in every run. `make soak` tries others.
export RAPID_SEED=${RAPID_SEED:-1}

# The binary that all tests with real processes run.
binary() { go build -o bin/quorate-test ./cmd/quorate && export QUORATE_BINARY=$PWD/bin/quorate-test; }

# The steps, with their limits in minutes. A Go test has a shorter timeout than its step, so
# that Go prints the stacks first.
declare -A limits=(
  [fmt]=2 [linters]=5 [short]=15 [smoke]=8
  [lint]=12 [unit]=15 [race]=32 [sim]=32 [planted]=14 [fuzz]=15 [openapi]=10 [upgrade]=15 [blackbox]=35 [etcd]=20 [install]=15 [dashboards]=6 [browser]=10 [docker]=12
)

step_fmt() {
  local bad
  bad=$(gofmt -l $(git ls-files -co --exclude-standard '*.go' | grep -v '\.pb\.go$'))
  [ -z "$bad" ] || { printf 'not formatted: run gofmt -w on\n%s\n' "$bad"; return 1; }
}

step_short() { go test -short -timeout 10m ./...; }

step_smoke() { binary && go test -count=1 -timeout 4m -tags blackbox -run '^TestSmoke$' ./test/blackbox; }

step_lint() {
  go vet -tags 'blackbox docker' ./...
  go vet -tags planted ./raftnode/... ./store/... ./internal/testing/sim/...
  # With the tests' build tags; otherwise code that only they use is reported as unused.
  "$(tool staticcheck)" -tags 'blackbox docker' ./...
  go mod tidy -diff
  go -C test/browser vet ./...
  go -C test/browser mod tidy -diff
}

step_linters() { ./scripts/linters.sh; }

# all_but PATTERN: prints the packages whose path does not match.
all_but() { go list ./... | grep -vE "$1"; }

step_unit() { all_but /internal/testing/sim | xargs go test -timeout 8m; }

step_race() {
  command -v gcc >/dev/null || { echo "SKIP race: no C compiler"; return; }
  all_but '/cmd/|/test/' | CGO_ENABLED=1 xargs go test -race -short -timeout 25m
}

step_sim() { go test -count=1 -timeout 30m ./internal/testing/sim; }

# The tests must find faults that are planted in the code: a test that cannot fail proves nothing.
step_planted() { go test -count=1 -timeout 12m -tags planted -run TestPlanted ./raftnode ./store ./internal/testing/sim; }

step_fuzz() { ./scripts/fuzz.sh 3s; }

step_openapi() { binary && ./scripts/openapi.sh; }

step_upgrade() { binary && ./scripts/upgrade.sh; }

# One package at a time, because each starts its own clusters.
step_blackbox() {
  command -v python3 >/dev/null || echo "SKIP the Python client in blackbox: no python3"
  command -v ccache >/dev/null || echo "SKIP ccache in blackbox: no ccache"
  binary && go test -count=1 -p 1 -timeout 30m -tags blackbox -skip '^TestSmoke$|^TestRelease(Rolls|Of)' ./test/blackbox ./test/hostile
}

# Programs written for etcd. This step also vets their module.
step_etcd() {
  for name in etcdctl patroni pg_ctlcluster; do command -v $name >/dev/null || { echo "SKIP etcd: no $name"; return; }; done
  go -C test/etcd mod tidy -diff
  go -C test/etcd build -o "$PWD/bin/etcd" go.etcd.io/etcd/server/v3
  binary && REAL_ETCD=$PWD/bin/etcd go -C test/etcd test -vet=all -count=1 -timeout 6m ./...
}

step_install() {
  for name in dpkg rpm man systemd-analyze nginx; do command -v $name >/dev/null || echo "SKIP a part of install: no $name"; done
  [ "$(id -u)" = 0 ] || echo "SKIP a part of install: not root"
  binary && go test -count=1 -timeout 13m -tags blackbox ./test/install
}

step_dashboards() {
  command -v promtool >/dev/null || { echo "SKIP dashboards: no promtool"; return; }
  binary && go test -count=1 -timeout 4m -tags blackbox ./test/dashboards
}

step_browser() {
  command -v chromium >/dev/null || { echo "SKIP browser: no Chromium"; return; }
  binary && go -C test/browser test -count=1 -timeout 8m ./...
}

step_docker() {
  docker info >/dev/null 2>&1 || { echo "SKIP docker: no Docker engine answers"; return; }
  go test -count=1 -timeout 10m -tags docker ./test/docker
}

if [ "${1-}" = --only ]; then # one step, in its own process, so that it can be stopped
  "step_$2"
  exit
fi

rm -rf "$logs"
mkdir -p "$logs"
failed=()
for name in "$@"; do
  [ -n "${limits[$name]-}" ] || { echo "no step is called $name: ${!limits[*]}"; exit 2; }
  begin=$SECONDS code=0 limit=$((limits[$name] * 60)) left=$((all_minutes * 60 - SECONDS))
  [ "$left" -gt "$limit" ] || limit=$((left > 1 ? left : 1))
  printf '%-11s' "$name"
  timeout -k 10 "$limit" "$0" --only "$name" </dev/null >"$logs/$name.log" 2>&1 || code=$?
  case $code in
  0) result=ok ;;
  124 | 137) result="FAILED: not over in time" ;;
  *) result=FAILED ;;
  esac
  if [ "$code" = 0 ] && [ -n "${CI-}" ] && grep -q '^SKIP ' "$logs/$name.log"; then
    code=1 result="FAILED: CI must not skip a check"
  fi
  printf '%5d s  %s\n' $((SECONDS - begin)) "$result"
  grep '^SKIP ' "$logs/$name.log" || true
  [ "$code" = 0 ] || failed+=("$name")
done
printf '%-11s%5d s\n' all "$SECONDS"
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
