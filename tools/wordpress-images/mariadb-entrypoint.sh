#!/bin/sh
# Like the official image: initializes an empty volume from the variables MARIADB_* or MYSQL_*, and runs the server as mysql.
set -eu
[ "$1" = mariadbd ] || exec "$@"
mkdir -p /run/mysqld
chown mysql:mysql /run/mysqld /var/lib/mysql

# setting NAME prints MARIADB_NAME or MYSQL_NAME, escaped for a string in SQL.
setting() { env | sed -nE "s/^(MARIADB|MYSQL)_$1=//p" | head -n 1 | sed "s/[\\\\']/\\\\&/g"; }

if [ ! -d /var/lib/mysql/mysql ]; then
	root=$(setting ROOT_PASSWORD) database=$(setting DATABASE) user=$(setting USER)
	if [ -n "$(setting RANDOM_ROOT_PASSWORD)" ]; then
		root=$(head -c 24 /dev/urandom | base64)
		echo "GENERATED ROOT PASSWORD: $root"
	fi
	: "${root:?set MARIADB_ROOT_PASSWORD or MARIADB_RANDOM_ROOT_PASSWORD}"
	mariadb-install-db --user=mysql --datadir=/var/lib/mysql --skip-test-db --skip-name-resolve --force
	{
		echo "FLUSH PRIVILEGES;"
		printf "ALTER USER root@localhost IDENTIFIED BY '%s';\n" "$root"
		[ -z "$database" ] || echo "CREATE DATABASE \`$database\`;"
		[ -z "$user" ] || printf "CREATE USER '%s' IDENTIFIED BY '%s';\n" "$user" "$(setting PASSWORD)"
		[ -z "$user" ] || [ -z "$database" ] || echo "GRANT ALL ON \`$database\`.* TO '$user';"
	} | mariadbd --user=mysql --bootstrap
fi
exec "$@" --user=mysql
