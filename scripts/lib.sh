# shellcheck shell=bash
# Shared by the scripts, which source it. They run from the repository's root.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Everything is built as the release is, so that the tests run what ships, and libraries are compiled once.
# A release has no debugging information, and the compiler is a tenth faster without it.
tags=grpcnotrace
GOFLAGS="$(go env GOFLAGS) -trimpath -tags=$tags -gcflags=all=-dwarf=false"
export CGO_ENABLED=0 GOFLAGS

say() { printf '\n== %s\n' "$*"; }

# tool NAME: prints the path of a Go tool that tools/go.mod pins.
tool() { go -C tools tool -n "$1"; }

# fuzz_targets: prints all fuzz targets, a package's directory and a function a line.
fuzz_targets() {
  grep -rHoE --include='*_test.go' '^func Fuzz[A-Za-z0-9_]+' . | sed -E 's|^(.*)/[^/]*:func |\1 |' | sort
}

# build_release COMMIT DIR: unpacks a commit into a new folder, and builds DIR/quorate from it.
build_release() {
  mkdir "$2"
  git archive "$1" | tar -x -C "$2"
  go -C "$2" build -ldflags "-s -w -X main.release=$1" -o quorate ./cmd/quorate
}
