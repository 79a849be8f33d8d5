#!/bin/sh
# The group owns the configuration file, so it must exist before the file is unpacked.
set -e
getent group roost >/dev/null || groupadd --system roost
getent passwd roost >/dev/null ||
	useradd --system --gid roost --home-dir /var/lib/roost --no-create-home --shell /usr/sbin/nologin --comment "Roost load balancer" roost
