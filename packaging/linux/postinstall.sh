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

start() {
	if [ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d "${1%.*}" start; then
		systemctl start "$1" || echo "$1 did not start; 'journalctl -u $1' says why" >&2
	fi
}

if [ "$first" = yes ]; then
	start roost.service
	exit 0
fi
if [ -e /run/roost-reinstalled ]; then # see preinstall.sh
	rm /run/roost-reinstalled
	for unit in roost-services.service roost.socket roost.service roost-render.service roost-agent.service; do
		if systemctl is-enabled --quiet "$unit" 2>/dev/null; then
			start "$unit"
		fi
	done
	exit 0
fi

# Whatever keeps a new process from starting would also make a restart fail, and then nothing would serve.
for unit in roost.service roost-render.service; do
	if systemctl is-active --quiet "$unit" && ! roost upgrade --socket /run/roost/roost.sock; then
		echo "$unit keeps running the previous version. Correct the error above, and run 'roost upgrade'." >&2
	fi
done
if systemctl is-active --quiet roost-agent.service; then
	echo "roost-agent.service keeps running the previous version, because a restart stops its programs. Restart it when that suits you."
fi
