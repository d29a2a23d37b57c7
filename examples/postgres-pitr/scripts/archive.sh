#!/bin/sh
# Streams the write-ahead log of db into a directory, beside a base backup. It begins a new directory each day, and
# after each broken connection, so the log in a directory has no gap.
set -eu
cd "$PGDATA"
keep_days=7
server="host=db user=postgres connect_timeout=10 keepalives_idle=10 keepalives_interval=5 keepalives_count=3"
now() { date -u +%FT%TZ; }
is_running() { kill -0 "$1" 2>/dev/null; }

# prune removes interrupted work, and old directories. The newest stay however old they are, as after a long outage.
prune() {
	for old in 20*Z; do
		ls -d "$old"/base-* >/dev/null 2>&1 || rm -rf "$old"
	done
	find . -maxdepth 1 -name '.recovery.*' -mtime +1 -exec rm -r {} +
	for old in $(printf '%s\n' 20*Z | sort -r | tail -n +$((keep_days + 2))); do
		find "$old" -maxdepth 0 -mtime +$keep_days -exec rm -r {} +
	done
}

previous=
while :; do
	until pg_isready --quiet --dbname "$server"; do sleep 1; done
	prune
	dir=$(now)
	mkdir -p "$dir/wal"
	pg_receivewal --dbname "$server" --directory "$dir/wal" --synchronous --no-loop &
	receiver=$!
	# The log must begin before the base backup does.
	while [ -z "$(ls "$dir/wal")" ]; do
		is_running $receiver || exit 1
		sleep 1
	done
	pg_basebackup --dbname "$server" --pgdata "$dir/unfinished" --checkpoint fast
	mv "$dir/unfinished" "$dir/base-$(now)"
	echo "archiving in $dir"

	if [ -n "$previous" ] && is_running "$previous"; then kill -INT "$previous"; fi
	previous=$receiver

	tomorrow=$(($(date +%s) + 86400))
	while is_running $receiver && [ "$(date +%s)" -lt $tomorrow ]; do sleep 1; done
done
