#!/usr/bin/env bash
# linters.sh: checks Python with flake8 and mypy, JavaScript with ESLint, TypeScript with tsc and
# ESLint, and shell scripts with ShellCheck. It leaves out the files in linters-exempt.txt.
. "$(dirname "$0")/lib.sh"

python=() javascript=() shell=()
files=$(git ls-files -co --exclude-standard | grep -vxFf scripts/linters-exempt.txt)
while read -r file; do
  [ -f "$file" ] || continue
  case $file in
  *.py | *.pyi) python+=("$file") ;;
  *.js | *.mjs) javascript+=("$file") ;;
  *.sh) shell+=("$file") ;;
  esac
done <<<"$files"

failed=0

# lint TOOL ARGUMENT…: runs a linter.
lint() {
  if ! command -v "$1" >/dev/null; then
    echo "SKIP $1: not installed"
  elif ! "$@"; then
    failed=1
  fi
}

[ ${#shell[@]} = 0 ] || lint shellcheck "${shell[@]}"
[ ${#python[@]} = 0 ] || lint flake8 "${python[@]}"
# One at a time, because files in different directories may have the same module name.
for file in "${python[@]}"; do
  case $(basename "$file") in
  test_*) lint mypy "$file" ;;
  *) lint mypy --disallow-untyped-defs "$file" ;;
  esac
done
# Only Debian's own Node.js finds the modules of Debian's ESLint by itself.
export NODE_PATH=/usr/share/nodejs${NODE_PATH:+:$NODE_PATH}
# Debian's ESLint has no parser for TypeScript, so it checks the compiler's output.
lint tsc -p clients/js
for file in clients/js/dist/*.js; do
  [ ! -f "$file" ] || javascript+=("$file")
done
[ ${#javascript[@]} = 0 ] || lint eslint --format unix "${javascript[@]}"
exit "$failed"
