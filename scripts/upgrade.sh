#!/usr/bin/env bash
# Builds the releases from the git history, compares the Go packages of the last one with today's,
# and upgrades clusters of their binaries. It needs QUORATE_BINARY.
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

releases=(9119e87 7bc3e86 5f3f477 2b6fa54) # the oldest first
# Constants that name the newest of their kind.
may_change='^- \./kv\.(EntryFormat|LevelNewest): value changed'

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for commit in "${releases[@]}"; do
  if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "SKIP upgrade: the git history lacks release $commit (a shallow clone? run 'git fetch --unshallow')"
    exit
  fi
  build_release "$commit" "$work/$commit"
done

code=0 last=${releases[-1]} apidiff=$(tool apidiff) module=$(go list -m)
"$apidiff" -m -w "$work/today.api" "$module"
(cd "$work/$last" && "$apidiff" -m -w api "$module")
"$apidiff" -m -incompatible "$work/$last/api" "$work/today.api" >"$work/changes" 2>/dev/null
if grep '^- ' "$work/changes" | grep -vE "$may_change"; then
  echo "FAIL: these Go names of release $last are gone or changed"
  code=1
fi

QUORATE_RELEASES=$work go test -vet=off -count=1 -parallel 3 -timeout 10m -tags "$tags,blackbox" -run '^TestRelease(Rolls|Of)' ./test/blackbox || code=1
exit $code
