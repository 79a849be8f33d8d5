#!/bin/sh
# dpkg passes "remove" unless it upgrades. rpm passes how many versions will be left.
set -e
case "$1" in
remove | 0) ;;
*) exit 0 ;;
esac
units="roost.service roost-render.service roost-agent.service roost-services.service"
if [ -d /run/systemd/system ]; then
	systemctl stop roost.socket 2>/dev/null || true # it exists only if the user has installed it
	systemctl stop $units || true
fi
# dpkg treats a later reinstallation as an upgrade, so with dpkg the units stay enabled until the package is purged.
if [ "$1" = 0 ] && command -v systemctl >/dev/null; then
	systemctl disable $units || true
fi
rm -f /usr/lib/systemd/system/roost.service.d/restart-backoff.conf
rmdir /usr/lib/systemd/system/roost.service.d 2>/dev/null || true
