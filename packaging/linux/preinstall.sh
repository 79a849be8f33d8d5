#!/bin/sh
# The group owns the configuration file, so it must exist before the file is unpacked.
set -e
getent group roost >/dev/null || groupadd --system roost
getent passwd roost >/dev/null ||
	useradd --system --gid roost --home-dir /var/lib/roost --no-create-home --shell /usr/sbin/nologin --comment "Roost load balancer" roost

# Only here does dpkg distinguish an upgrade from an installation after "remove", which has stopped the units.
if [ "$1" = install ] && [ -n "$2" ] && [ -d /run/systemd/system ]; then
	: >/run/roost-reinstalled
fi
