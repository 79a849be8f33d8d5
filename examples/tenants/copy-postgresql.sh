#!/bin/sh
# Copies a tenant's database to another PostgreSQL server:
#
#   PGUSER=postgres roost tenants move acme.db.example.com c -- ./copy-postgresql.sh
#
# PGUSER must be a superuser on both servers, with its password in ~/.pgpass. The tenant's roles must exist on both,
# or the copy fails. They must not be superusers, because the lock does not stop those.
#
# The lock is a connection limit of 0, which replaces any limit that the database had. The old copy stays locked until
# you drop it. A database of the same name on the new server is kept as aside.NUMBER.NAME.
# If the script is killed, the tenant may stay locked out until you repeat the move.
set -eu

# The database is named after the first label of the host name: acme.db.example.com has the database acme.
database=${ROOST_TENANT%%.*}
old=postgresql://${ROOST_FROM_ADDRESS:?}
new=postgresql://${ROOST_TO_ADDRESS:?}

case $database in '' | postgres | template0 | template1)
	echo "$0: $ROOST_TENANT has no database of its own" >&2
	exit 1
esac

# sql SERVER TEXT runs statements, in which psql quotes the database as the name :"db" or the string :'db'.
sql() {
	printf '%s\n' "$2" | psql -XAtqw -v ON_ERROR_STOP=1 -v db="$database" "$1/postgres"
}

# lock SERVER refuses new sessions of the database, if it exists, and waits until the open ones have ended.
lock() {
	sql "$1" "SELECT format('ALTER DATABASE %I CONNECTION LIMIT 0', datname) FROM pg_database WHERE datname = :'db' \gexec"
	while :; do
		sessions=$(sql "$1" "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = :'db'")
		[ -n "$sessions" ] || break
		sleep 0.1
	done
}

unlock() {
	sql "$1" 'ALTER DATABASE :"db" CONNECTION LIMIT -1'
}

trap 'trap "" HUP INT TERM; unlock "$old"' EXIT
trap 'exit 1' HUP INT TERM
lock "$old"

# The dump is written to descriptor 8 and read from 9. Its file has no name, so that a kill leaves nothing behind.
dump=$(mktemp)
exec 8>"$dump" 9<"$dump"
rm "$dump"
PGDATABASE=$database pg_dump --no-password --format=custom --dbname="$old" >&8

lock "$new"
sql "$new" "SELECT format('ALTER DATABASE %I RENAME TO %I', datname, concat_ws('.', 'aside', oid, datname))
	FROM pg_database WHERE datname = :'db' \gexec"
pg_restore --no-password --create --exit-on-error --dbname="$new/postgres" <&9
unlock "$new"

trap '' HUP INT TERM
trap - EXIT
