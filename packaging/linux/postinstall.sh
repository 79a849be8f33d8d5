#!/bin/sh
# dpkg passes "configure" and the previous version, if any. rpm passes how many versions are installed now.
set -e
case "$1" in
configure) first=$([ -z "$2" ] && echo yes || echo no) ;;
1) first=yes ;;
[2-9]) first=no ;;
*) exit 0 ;;
esac
command -v systemctl >/dev/null || exit 0

# systemd before 254 warns about the restart backoff settings.
version=$(systemctl --version | sed -n '1s/^systemd \([0-9]*\).*/\1/p')
if [ "${version:-0}" -ge 254 ]; then
	mkdir -p /usr/lib/systemd/system/roost.service.d
	ln -sf /usr/share/roost/restart-backoff.conf /usr/lib/systemd/system/roost.service.d/
fi

if [ "$first" = yes ]; then
	systemctl enable roost.service || true # it may be masked
fi
[ -d /run/systemd/system ] || exit 0 # an image is being built
systemctl daemon-reload || true

if [ "$first" = yes ]; then
	if [ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d roost start; then
		systemctl start roost.service || echo "roost did not start; 'journalctl -u roost' says why" >&2
	fi
	exit 0
fi

for unit in roost.service roost-render.service; do
	systemctl is-active --quiet "$unit" || continue
	if roost upgrade --socket /run/roost/roost.sock; then
		continue
	elif roost check /etc/roost/roost.yaml; then
		systemctl restart "$unit" || echo "$unit did not restart; 'journalctl -u $unit' says why" >&2
	else # a restart would fail
		echo "$unit goes on with the version before: correct /etc/roost/roost.yaml, then run 'roost upgrade'" >&2
	fi
done
for unit in roost-agent.service roost-services.service; do
	if systemctl is-active --quiet "$unit"; then
		echo "$unit goes on with the version before, because a restart ends its programs: restart it when that suits you"
	fi
done
