#!/usr/bin/env bash
# sim.sh [ARGUMENT…]: runs the simulator's tests on a runtime that replays, with the arguments of go test.
# sim.sh --replay TEST SEED: repeats one run, and keeps its trace.
# The tag planted and the overlay only compile the faults in. Each is off unless QUORATE_PLANTED names it.
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

overlay=tmp/replay/overlay
flags=(-count=1 -vet=off -tags "$tags,planted" -overlay "$overlay/overlay.json")
code=0
rm -f "$overlay/overlay.json"
go build -o "$overlay/" ./internal/testing/replay ./internal/testing/plant
"$overlay/replay" "$overlay" || code=$?
case $code in
0) ;;
3) echo "SKIP replay: the runs use Go's own scheduler, so a seed does not repeat them exactly" ;;
*) exit "$code" ;;
esac
"$overlay/plant" "$overlay"

[ "${1-}" = --replay ] || exec go test "${flags[@]}" ./internal/testing/sim "$@"

test=${2-} seed=${3-}
[[ -n $test && $seed =~ ^[1-9][0-9]*$ ]] || { echo "usage: make replay TEST=NAME SEED=NUMBER"; exit 2; }
[[ $test = Test* ]] || test=TestScenarios/$test
trace=tmp/replay/${test//\//-}-seed=$seed.log
rm -f "$trace"
code=0
QUORATE_SIM_FIRST=$seed QUORATE_SIM_SEEDS=1 QUORATE_SIM_LOGS=$PWD/tmp/replay \
  go test "${flags[@]}" -v -timeout 1h -run "^${test//\//\$/^}\$" ./internal/testing/sim || code=$?
[ -e "$trace" ] || { echo "$test is no campaign or scenario, or did not build"; exit 2; }
echo "the schedule and the nodes' logs: $trace"
exit "$code"
