# shellcheck shell=bash
# Shared by the scripts, which source it. They run from the repository's root.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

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
  go -C "$2" build -trimpath -ldflags "-X main.release=$1" -o quorate ./cmd/quorate
}
