#!/bin/sh
# Copies a tenant's repositories and their blobs to another container registry:
#
#   roost tenants move acme c -- ./copy-registry.sh /mnt/registries
#
# That folder has the rootdirectory of each registry under the name of its node, for example as the NFS mounts
# /mnt/registries/a and /mnt/registries/c. Run the script as the registries' user. It needs rsync 3.2.4 or later.
# On a registry that has no images yet, create the folder docker/registry/v2 first.
# All registries need the same http.secret, so that uploads go on after the move.
#
# To lock the old copy, the script moves it to locked/TENANT, and puts a file in the place of repositories/TENANT.
# Delete both when you no longer need them. An earlier copy on the new registry is kept in the folder aside.
# If the script is killed, the tenant may not find its images until you repeat the move.
set -eu

tenant=$ROOST_TENANT
case $tenant in '' | . | .. | */*)
	echo "$0: $tenant is not the name of a folder" >&2
	exit 1
esac

# cd fails if a folder is missing or not mounted, which must not pass for a tenant without images.
old=$(cd "$1/$ROOST_FROM/docker/registry/v2" && pwd)
new=$(cd "$1/$ROOST_TO/docker/registry/v2" && pwd)
live=$old/repositories/$tenant
locked=$old/locked/$tenant
incoming=$new/incoming/$tenant

# set_aside REGISTRY FOLDER moves a folder out of the way, if it exists.
set_aside() {
	[ -d "$2" ] || return 0
	mkdir -p "$1/aside"
	aside=$(mktemp -d "$1/aside/XXXXXX")
	mv "$2" "$aside/"
}

# A push can create the tenant's folder again while the file is not in its place. unlock then merges the two folders.
unlock() {
	[ ! -f "$live" ] || rm "$live"
	if [ -d "$locked" ] && ! mv -T "$locked" "$live" 2>/dev/null; then
		rsync -a --fsync --ignore-existing "$locked/" "$live/"
		set_aside "$old" "$locked"
	fi
}

lock() {
	[ ! -f "$live" ] || return 0
	unlock
	mkdir -p "$live" "$old/locked"
	mv -T "$live" "$locked"
	echo "locked for a move to $ROOST_TO" >"$live"
}

trap 'trap "" HUP INT TERM; unlock' EXIT
trap 'exit 1' HUP INT TERM
lock

# Each file named link has the digest of a blob. The garbage collector may have deleted that blob.
blobs=$(find "$locked" -type f -name link -exec awk -F: '
	/^sha[0-9]+:[0-9a-f]+$/ { print "blobs/" $1 "/" substr($2, 1, 2) "/" $2 "/data" }' {} +)
mkdir -p "$new/incoming" "$new/repositories"
printf '%s\n' "$blobs" | rsync -a --fsync --ignore-existing --ignore-missing-args --files-from=- "$old/" "$new/"
rm -rf "$incoming" # no client has used it
rsync -a --fsync "$locked/" "$incoming/"

set_aside "$new" "$new/locked/$tenant"
set_aside "$new" "$new/repositories/$tenant"
rm -f "$new/repositories/$tenant" # the lock of an earlier move
mv -T "$incoming" "$new/repositories/$tenant"

trap '' HUP INT TERM
trap - EXIT
