#!/usr/bin/env bash
# Installs the Debian packages that the tests need in addition to Go, as root. It fails if
# any is still missing.
. "$(dirname "$0")/lib.sh"

command -v go >/dev/null || { echo "Go is missing: https://go.dev/dl"; exit 1; }
go mod download
go -C tools mod download
go -C tools/openapi mod download
go -C tools/release mod download
go -C test/browser mod download
go -C test/etcd mod download
go -C test/helm mod download

missing() { # prints the packages whose commands are missing
  command -v gcc >/dev/null || echo gcc libc6-dev     # race detector
  command -v python3 >/dev/null || echo python3       # the Python client
  command -v ccache >/dev/null || echo ccache         # the same as a client of Quorate
  command -v promtool >/dev/null || echo prometheus   # dashboards and alerts
  command -v chromium >/dev/null || echo chromium     # web console
  command -v node >/dev/null || echo nodejs           # its unit tests
  command -v etcdctl >/dev/null || echo etcd-client   # as a client of Quorate
  command -v patroni >/dev/null || echo patroni python3-etcd # the same
  command -v pg_ctlcluster >/dev/null || echo postgresql # for Patroni
  command -v curl >/dev/null || echo curl
  command -v nginx >/dev/null || echo nginx-light     # as a proxy, and as a target for backups
  command -v rpm >/dev/null || echo rpm               # packages
  command -v man >/dev/null || echo man-db
  command -v systemd-analyze >/dev/null || echo systemd
  command -v docker >/dev/null || echo docker.io
  docker compose version >/dev/null 2>&1 || command -v docker-compose >/dev/null || echo docker-compose
  python3 -c 'import ensurepip, pip' 2>/dev/null || echo python3-venv python3-pip
  python3 -c 'import aiohttp' 2>/dev/null || /usr/bin/python3 -c 'import aiohttp' 2>/dev/null || echo python3-aiohttp
  command -v tsc >/dev/null || echo node-typescript   # the JavaScript client
  command -v npm >/dev/null || echo npm               # its package
  command -v javac >/dev/null || echo default-jdk-headless # the example for authors of clients
  for linter in eslint flake8 mypy shellcheck; do command -v $linter >/dev/null || echo $linter; done
}

packages=$(missing)
if [ -n "$packages" ] && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
  export DEBIAN_FRONTEND=noninteractive
  # shellcheck disable=SC2086 # one word is one package
  { apt-get update -qq && apt-get install -y -qq --no-install-recommends $packages; } </dev/null >/dev/null
  packages=$(missing)
fi
[ -z "$packages" ] || { echo "not installed:" $packages; exit 1; }
docker info >/dev/null 2>&1 || echo "no Docker engine answers: the tests of containers cannot run"
