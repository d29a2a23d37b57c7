#!/bin/sh
# Starts the database $1, checks it, and inserts numbered rows. It appends to the file /acks/$1:
#   found COUNT HIGHEST   the rows at its start
#   NUMBER UPTIME         for each acknowledged row
#   damaged               if the check fails
set -eu
kind=$1
trap 'exit 0' INT TERM

# run sends its input to the database, and prints the results.
run() {
	case $kind in
	postgres) psql -qAt -F ' ' -v ON_ERROR_STOP=1 -U postgres test ;;
	mariadb) mariadb --unbuffered --skip-column-names --password=test test ;;
	*) python3 -u /test/client.py "$kind" ;;
	esac
}

case $kind in
postgres) /usr/local/bin/entrypoint postgres -c checkpoint_timeout=30 & ;;
mariadb) docker-entrypoint.sh mariadbd --innodb-log-file-size=8M & ;;
esac
until echo 'CREATE TABLE IF NOT EXISTS t (n int PRIMARY KEY, pad text);' | run 2>/dev/null; do sleep 0.2; done

check() {
	case $kind in
	postgres) pg_amcheck -U postgres --install-missing --heapallindexed --table t test ;;
	mariadb) echo 'CHECK TABLE t EXTENDED;' | run | grep 'status.OK' ;;
	*) echo 'PRAGMA integrity_check;' | run | grep -x ok ;;
	esac
}
check || echo damaged >>"/acks/$kind"
found=$(echo 'SELECT count(*), coalesce(max(n), 0) FROM t;' | run | tr '\t' ' ')
echo "found $found" >>"/acks/$kind"

n=${found#* } pad=$(seq -s , 400)
while n=$((n + 1)); do
	echo "INSERT INTO t VALUES ($n, '$pad');"
	echo "SELECT $n;"
	sleep 0.05
done | run | while read -r row; do
	read -r uptime _ </proc/uptime
	echo "$row $uptime" >>"/acks/$kind"
done &
wait
