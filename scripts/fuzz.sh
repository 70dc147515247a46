#!/usr/bin/env bash
# fuzz.sh [TIME]: runs every fuzz target for TIME each (such as 5m; default 10s), one per
# processor at a time, each with one worker. New inputs are stored in Go's cache. A failing
# input is stored in the package's testdata/fuzz: commit it together with the fix.
. "$(dirname "$0")/lib.sh"

time=${1:-10s}
case $time in
*s) seconds=${time%s} ;;
*m) seconds=$((${time%m} * 60)) ;;
*h) seconds=$((${time%h} * 3600)) ;;
*) echo "$time: want a time like 10s, 5m or 1h"; exit 2 ;;
esac
# After its time a target may still minimize a failing input, for up to a minute.
hung=$((seconds + 120))

case $(go env GOARCH) in
amd64 | arm64) ;;
*) echo "SKIP fuzzing: on $(go env GOARCH) Go does not see which code an input reaches"; exit 0 ;;
esac

logs=tmp/fuzz
rm -rf "$logs"
mkdir -p "$logs"

# name DIR: prints a file name for a package.
name() { printf '%s' "${1#./}" | tr / -; }

# Build one binary for each package, not for each target: linking takes as long as fuzzing.
# Instrument only our own packages. go test -fuzz also instruments the libraries, which
# takes five times as long to build.
build() {
  local dir
  fuzz_targets | cut -d' ' -f1 | uniq | while read -r dir; do
    go test -c -tags "$tags,contract" -gcflags "$(go list -m)/...=-d=libfuzzer" -ldflags '-s -w' -o "$logs/$(name "$dir").test" "$dir" </dev/null
  done
}

# Go discards the output of the fuzzer's workers, even the reason of a crash. It starts them
# by its own command name, so that command is a script that keeps the output.
cat >"$logs/worker" <<'END'
#!/usr/bin/env bash
exec "$FUZZ_TEST" "$@" >>"$FUZZ_SAID" 2>&1
END
chmod +x "$logs/worker"

# one DIR TARGET: fuzzes one target and prints the result. By default the fuzzer minimizes
# each input with new coverage for up to a minute. If an engine runs in the background, much
# looks like new coverage, and the fuzzer would do nothing else.
one() {
  local dir=$1 target=$2 top=$PWD code=0
  local log="$logs/$(name "$dir")-$target.log" cache
  local said="$log.worker"
  cache=$(go env GOCACHE)/fuzz/$(go list "$dir")
  export FUZZ_TEST="$top/$logs/$(name "$dir").test" FUZZ_SAID="$top/$said"
  (cd "$dir" && exec timeout -k 10 "$hung" bash -c 'exec -a "$0" "$FUZZ_TEST" "$@"' "$top/$logs/worker" -test.run '^$' -test.fuzz "^$target\$" \
    -test.fuzztime "$time" -test.fuzzminimizetime 1000x -test.parallel 1 -test.fuzzcachedir "$cache") </dev/null >"$top/$log" 2>&1 || code=$?
  if grep -q 'not built with coverage' "$log"; then
    echo "$dir $target: this Go does not take -d=libfuzzer" | tee -a "$logs/failed"
  elif [ "$code" = 0 ]; then
    printf 'ok    %-18s %-26s %s\n' "$dir" "$target" "$(inputs "$log")"
  elif only_late "$log"; then
    printf 'ok    %-18s %-26s %s, ended late (go.dev/issue/75804)\n' "$dir" "$target" "$(inputs "$log")"
  else
    echo "$dir $target" >>"$logs/failed"
    printf 'FAIL  %s %s (exit code %d)\n' "$dir" "$target" "$code"
    tail -n 40 "$log" | sed -e 's/^/      /' -e "s|written to testdata|written to $dir/testdata|"
    [ ! -s "$said" ] || { echo "      the worker said:"; head -n 40 "$said" | sed 's/^/      /'; }
  fi
}

# inputs LOG: prints the number of inputs that were run.
inputs() { sed -n 's/^fuzz: elapsed:.* execs: \([0-9]*\) .*/\1 inputs/p' "$1" | tail -n 1; }

# only_late LOG: succeeds if the only failure is the end of the time, which the fuzzer of Go
# before 1.27 reports as one.
only_late() {
  [ "$(sed -n '/^--- FAIL/,$p' "$1" | grep -v -e '^--- FAIL' -e '^FAIL$')" = "    context deadline exceeded" ]
}

say "build"
build
at_once=$(getconf _NPROCESSORS_ONLN)
say "fuzz, $time each, $at_once at once"
running=0
while read -r dir target; do
  if [ "$running" -ge "$at_once" ]; then
    wait -n || true
    running=$((running - 1))
  fi
  one "$dir" "$target" &
  running=$((running + 1))
done < <(fuzz_targets)
wait
rm -f "$logs"/*.test
[ ! -e "$logs/failed" ] || { say "fuzzing found"; cat "$logs/failed"; exit 1; }
