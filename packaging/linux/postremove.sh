#!/bin/sh
# Keep the user, because it may own files elsewhere.
set -e
case "$1" in
purge)
	rm -rf /var/lib/roost /var/lib/roost-agent /var/log/roost
	for unit in roost roost-render roost-agent roost-services; do
		rm -f "/etc/systemd/system/multi-user.target.wants/$unit.service"
	done
	;;
remove | 0) ;;
*) exit 0 ;;
esac
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
