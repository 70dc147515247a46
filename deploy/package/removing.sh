#!/bin/sh
# Stops the services when the package is removed (dpkg passes "remove", rpm 0), but not when it is
# upgraded. The data and the cluster secret stay.
set -e

case ${1-} in
remove | 0)
  if [ -z "${DPKG_ROOT-}" ] && [ -d /run/systemd/system ]; then
    systemctl disable --now quorate.service quorate-backup.timer || true
  fi
  ;;
esac
