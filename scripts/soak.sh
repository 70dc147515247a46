#!/usr/bin/env bash
# Runs the long tests. They take hours; these variables set how many.
#
#   QUORATE_SOAK       multiplies repetitions in tests (kills, pauses, random crashes): 25
#   QUORATE_SIM_SEEDS  runs of each campaign; a tenth as many of each scenario: 100
#   QUORATE_SIM_OPS    operations of a run, in place of each campaign's own number
#   QUORATE_SIM_FIRST  the first seed; by default from the clock, so that each soak differs
#   FUZZ_TIME          for each fuzz target: 5m
#   QUORATE_SCALE_MIB  how much data the scale test loads, if the disk has space: 2048
#   QUORATE_LARGE_MIB  the size of one large shard: 10240
#   QUORATE_KEYSPACE_MIB  the size of one large keyspace: 12288
#   SOAK_ROUNDS        how often to repeat everything: 1
. "$(dirname "$0")/lib.sh"

: "${QUORATE_SOAK:=25}" "${QUORATE_SIM_SEEDS:=100}" "${QUORATE_SIM_FIRST:=$(date +%s)}"
: "${FUZZ_TIME:=5m}" "${SOAK_ROUNDS:=1}" "${QUORATE_SCALE_MIB:=2048}"
export QUORATE_SCALE_MIB QUORATE_SOAK QUORATE_SIM_SEEDS QUORATE_SIM_FIRST

large_mib=${QUORATE_LARGE_MIB:-10240} keyspace_mib=${QUORATE_KEYSPACE_MIB:-12288}
unset QUORATE_LARGE_MIB QUORATE_KEYSPACE_MIB # the other runs of these tests stay small

failed=()
mkdir -p tmp/soak
go_test() { go test -count=1 -v "$@"; }

large_keyspace() {
  go build -o bin/quorate ./cmd/quorate &&
    QUORATE_BINARY=$PWD/bin/quorate go -C test/etcd test -count=1 -v -timeout 0 -run TestLargeKeyspace .
}

try() {
  say "$1"
  local log=tmp/soak/$round-${1// /-}.log
  "${@:2}" </dev/null 2>&1 | tee "$log" || failed+=("$log")
}

for round in $(seq "$SOAK_ROUNDS"); do
  say "round $round of $SOAK_ROUNDS, first seed $QUORATE_SIM_FIRST"
  try "campaigns" ./scripts/sim.sh -v -timeout 0 -run 'Campaign$|^TestRules$'
  QUORATE_SIM_OPS=${QUORATE_SIM_OPS:-21000} try "long campaigns" ./scripts/sim.sh -v -timeout 0 -run '^TestCampaign$'
  QUORATE_SIM_SEEDS=$(((QUORATE_SIM_SEEDS + 9) / 10)) QUORATE_SIM_TWICE=1 \
    try "scenarios twice" ./scripts/sim.sh -timeout 0 -skip 'Campaign$|^TestRules$|^TestPlanted$'
  QUORATE_SIM_SEEDS=1 try "scenarios with the race detector" env CGO_ENABLED=1 go test -race -timeout 0 -run TestScenarios ./internal/testing/sim
  try "storage crashes" go_test -timeout 0 ./raftnode/... ./store/...
  try "access against its oracle" go_test -timeout 0 -run "Oracle|NoDifference" ./internal/access ./httpd
  try "real processes" go_test -p 1 -timeout 0 -tags "$tags,blackbox" ./test/blackbox/...
  try "scale" go_test -timeout 0 -tags "$tags,blackbox" ./test/scale/...
  # Each of these two needs five times its size in the temporary directory.
  QUORATE_LARGE_MIB=$large_mib QUORATE_LARGE_AWAY=10m try "large shard" go_test -timeout 0 -tags "$tags,blackbox" -run TestLargeShard ./test/blackbox
  QUORATE_KEYSPACE_MIB=$keyspace_mib try "large keyspace" large_keyspace
  # These need root, and 15 GB in the temporary directory.
  QUORATE_DISKS="3000 10000 1" try "five disks with one copy" go_test -timeout 0 -tags "$tags,blackbox" -run TestFiveDisks ./test/blackbox
  QUORATE_DISKS="3000 3300 3" try "five disks with three copies" go_test -timeout 0 -tags "$tags,blackbox" -run TestFiveDisks ./test/blackbox
  try "hostile load" go_test -timeout 0 -tags "$tags,blackbox" ./test/hostile/...
  try "kubernetes" ./scripts/test.sh kubernetes
  try "helm" ./scripts/test.sh helm
  try "fuzz" ./scripts/fuzz.sh "$FUZZ_TIME"
  QUORATE_SIM_FIRST=$((QUORATE_SIM_FIRST + QUORATE_SIM_SEEDS))
done
[ ${#failed[@]} = 0 ] || { say "failed"; printf '%s\n' "${failed[@]}"; exit 1; }
say "all passed"
