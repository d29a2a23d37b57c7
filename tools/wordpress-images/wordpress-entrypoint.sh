#!/bin/sh
# Like the official image: before Apache starts, fills an empty volume with WordPress and writes wp-config.php.
set -eu
if [ "$1" = apache2 ]; then
	if [ ! -e index.php ] && [ ! -e wp-includes/version.php ]; then
		echo "WordPress not found in $PWD: copying it" >&2
		cp -R /usr/src/wordpress/. .
		chown -R www-data:www-data .
	fi
	if [ ! -s wp-config.php ]; then
		sed "s/put your unique phrase here/$(head -c 64 /dev/urandom | sha256sum | cut -c1-64)/" wp-config-docker.php >wp-config.php
		chown www-data:www-data wp-config.php
	fi
	rm -f /run/apache2.pid
fi
exec "$@"
