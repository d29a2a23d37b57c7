#!/bin/sh
# Prints a dump of the database "app" as it was at some moment. It changes neither the database nor the archive.
#
#   recover.sh 'YYYY-MM-DD HH:MM:SS'   that time, in UTC
#   recover.sh                         the end of the archive
#   recover.sh DIRECTORY               the end of an earlier directory of the archive
set -eu
cd "$PGDATA"
directories='20*Z' target='' limit=9999
case ${1-end} in
end) ;;
20*Z) directories=$1 ;;
20??-??-??\ ??:??:??) target=$1+00 limit=$(date -u -d "$1" +%FT%TZ) ;;
*) echo "'$1' is neither a time such as '2027-01-10 14:05:00' nor a directory of the archive" >&2 && exit 1 ;;
esac
# The names sort by time. Take the last base backup that had ended before the target.
# shellcheck disable=SC2086 # the pattern is to be expanded
base=$(find $directories -maxdepth 1 -name 'base-*' | sort | awk -F /base- -v limit=$limit '$2 < limit ""' | tail -n 1)
[ -n "$base" ] || { echo "the archive has no base backup from before that time" >&2; exit 1; }
echo "recovering from the directory $(dirname "$base")" >&2
wal=$PGDATA/$(dirname "$base")/wal

work=$(mktemp -d "$PGDATA/.recovery.XXXXXX")
trap 'pg_ctl stop --pgdata "$work/data" --mode immediate >/dev/null 2>&1 || true; rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM PIPE
cp -a "$base" "$work/data"
chmod 0700 "$work/data"
touch "$work/data/recovery.signal"
# The newest file of the log is renamed when it is full, so its temporary name is tried first.
cat >>"$work/data/postgresql.auto.conf" <<END
restore_command = 'cp $wal/%f.partial %p 2>/dev/null || cp $wal/%f %p 2>/dev/null'
recovery_target_time = '$target'
recovery_target_action = promote
hot_standby = off
fsync = off
listen_addresses = ''
unix_socket_directories = '$work'
END
fail() { tail -n 5 "$work/log" >&2; exit 1; }
pg_ctl start --timeout 86400 --pgdata "$work/data" --log "$work/log" >/dev/null 2>&1 || fail
until pg_isready --quiet --host "$work"; do
	pg_ctl status --pgdata "$work/data" >/dev/null || fail
	sleep 1
done
grep -o 'last completed transaction.*' "$work/log" >&2 || echo "no transaction has followed the base backup" >&2
pg_dump --host "$work" --format custom app
