#!/usr/bin/env bash
# release-fixtures.sh COMMIT NAME: records a release for the tests in test/upgrade. It stores the
# data directories and a backup that the release writes as testdata/NAME.tar.gz, and adds its
# commands, flags, variables, routes, fields and metrics to testdata/offered.txt.
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

[ $# = 2 ] || { echo "usage: $0 COMMIT NAME"; exit 2; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
testdata=test/upgrade/testdata

build_release "$1" "$work/release"
mkdir "$work/cluster"
go run ./test/upgrade/record "$work/release/quorate" "$work/release" "$work/cluster" "$testdata/offered.txt"
rm "$work"/cluster/node*.log
tar -C "$work/cluster" --owner=0 --group=0 --numeric-owner --sort=name -c . | gzip -9n >"$testdata/$2.tar.gz"
