#!/bin/sh
# Appends the line on its standard input to a master file, and copies that file to each balancer:
#
#   echo acme,a | ./add-line.sh master.csv lb1:/etc/roost/tenants.csv lb2:/etc/roost/tenants.csv
#
# Give the same command to 'roost tenants' as --add-line. Begin with a copy of a balancer's tenants file as the master,
# and then add every line this way, on one machine. The script needs flock, and rsync 3.2.4 or later.
#
# If a balancer cannot be reached, the others still get the line, and the script fails. The next call brings that
# balancer up to date. So does a call without a line, with </dev/null.
set -eu

master=${1:?usage: add-line.sh MASTER DESTINATION...}
shift
line=$(cat)

exec 9>>"$master.lock"
flock 9

last=$(tail -n 1 "$master") # fails if the master is missing
if [ -n "$line" ] && [ "$line" != "$last" ]; then
	# Replace the file, so that a full disk leaves no partial line in it.
	cp -p "$master" "$master.new"
	[ -z "$(tail -c 1 "$master")" ] || echo >>"$master.new"
	printf '%s\n' "$line" >>"$master.new"
	sync "$master.new"
	mv "$master.new" "$master"
	sync "$(dirname "$master")"
fi

# rsync renames a complete copy into place, so each balancer has either its old lines or all of them.
export RSYNC_RSH="${RSYNC_RSH:-ssh -o BatchMode=yes -o ConnectTimeout=5}"
copies=
for destination; do
	rsync --fsync --ignore-times --timeout=10 "$master" "$destination" &
	copies="$copies $!"
done
status=0
for copy in $copies; do
	wait "$copy" || status=1
done
exit $status
