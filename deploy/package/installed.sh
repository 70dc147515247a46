#!/bin/sh
# Runs after an installation or upgrade. It starts no service: a new node needs its settings first,
# and the nodes of a cluster must restart one at a time.
set -e

if [ -z "${DPKG_ROOT-}" ] && [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi
if [ ! -e "${DPKG_ROOT-}/etc/quorate/cluster.secret" ]; then
  cat <<'END'
To try Quorate, run: quorate dev
To run a node as a service, edit /etc/quorate.env, and then:
  quorate secret new --out /etc/quorate/cluster.secret   # once; copy it to the other machines
  systemctl enable --now quorate
END
fi
