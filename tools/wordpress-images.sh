#!/bin/bash
# Builds the images of examples/wordpress from the packages of Debian 12, and prints the directory that has them:
# images.tar for `skep load`, and images.env with their names for the compose files. It needs no root and installs
# nothing. The result is cached for each content of this script, of wordpress-images/ and each set of package versions.
set -euo pipefail
umask 022
files=$(realpath "${0%.sh}")
recipe=$(cat "$0" "$files"/* | sha256sum)

# Packages are unpacked without their dependencies, so each list names the libraries that its programs load.
declare -A packages=(
	[base]="busybox-static libc6 libcrypt1 libgcc-s1 libstdc++6 libssl3 zlib1g liblzma5 libpcre2-8-0"
	[wordpress]="wordpress wordpress-theme-twentytwentythree libjs-cropper libjs-underscore php-getid3 ca-certificates
		apache2-bin libapr1 libaprutil1 libexpat1 libuuid1 media-types libapache2-mod-php8.2 php8.2-cli php8.2-common
		php8.2-mysql php8.2-opcache php8.2-xml libxml2 libicu72 libsodium23 libargon2-1 tzdata"
	[mariadb]="mariadb-server-core mariadb-client-core mariadb-client liburing2 libaio1 libnuma1 libsystemd0 libcap2
		libgcrypt20 libgpg-error0 liblz4-1 libzstd1 libedit2 libbsd0 libmd0 libncurses6 libtinfo6"
)

cache=${SKEP_CACHE:-${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/skep}
lists=shop-apt # shared with shop-images.sh, like its lock
mkdir -p "$cache/$lists"/{archives,lists}/partial
cache=$(realpath "$cache")
exec 9>"$cache/$lists/script.lock"
flock 9
work=$(mktemp -d "$cache/new.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"

# apt uses the sources of this machine, with package lists of its own and without the hooks of other programs.
printf '#clear APT::Update::%s;\n' Pre-Invoke Post-Invoke Post-Invoke-Success >apt.conf
apt_get() {
	apt-get -qq -c "$work/apt.conf" -o Dir::State::lists="$cache/$lists/lists" -o Dir::State::status=/dev/null \
		-o Dir::Cache="$cache/$lists" -o Dir::Cache::pkgcache=pkgcache.bin -o Acquire::Languages=none \
		-o APT::Sandbox::User="$(id -un)" "$@"
}
if [ -z "$(find "$cache/$lists" -maxdepth 1 -name updated -mtime -1)" ]; then
	if apt_get update --error-on=any >&2; then
		touch "$cache/$lists/updated"
	else
		echo "wordpress-images.sh: apt-get update failed; using the package lists that are there" >&2
	fi
fi
# shellcheck disable=SC2068 # the lists are split into words
if ! versions=$(apt_get download --print-uris ${packages[@]} | cut -d' ' -f2 | LC_ALL=C sort); then
	echo "wordpress-images.sh: apt cannot find the packages: run this on Debian 12, with access to a Debian mirror" >&2
	exit 1
fi
dir=$cache/wordpress-images-$(echo "$recipe $versions" | sha256sum | cut -c1-16)
if [ -s "$dir/images.tar" ]; then echo "$dir"; exit 0; fi

echo "wordpress-images.sh: building the images" >&2
mkdir debs archive result
# shellcheck disable=SC2068 # the lists are split into words
(cd debs && apt_get download ${packages[@]} >&2)
for layer in "${!packages[@]}"; do
	for package in ${packages[$layer]}; do dpkg-deb --extract debs/"$package"_*.deb "$layer"; done
	rm -rf "$layer"/usr/share/{bash-completion,bug,gdb,info,initramfs-tools,lintian,locale,man}
	find "$layer/usr/share/doc" -type f ! -name copyright -delete
done

# The base: a shell with its tools, the C library, and the users of the official images.
rm -rf base/usr/lib/*/gconv
for applet in $(base/bin/busybox --list); do [ -e "base/bin/$applet" ] || ln -s busybox "base/bin/$applet"; done
mkdir -p base/{etc,root,run,tmp,var}
chmod 1777 base/tmp
printf '%s\n' root:x:0:0::/root:/bin/sh www-data:x:33:33::/var/www:/bin/false mysql:x:999:999::/var/lib/mysql:/bin/false >base/etc/passwd
printf '%s\n' root:x:0: www-data:x:33: mysql:x:999: >base/etc/group
printf '%s\n' 'passwd: files' 'group: files' 'hosts: files dns' >base/etc/nsswitch.conf

# WordPress in its upstream layout: one tree without links, which the entry point copies to the volume.
(
	cd wordpress
	mkdir -p etc/{apache2,ssl/certs} usr/src var/www/html
	cat usr/share/ca-certificates/mozilla/*.crt >etc/ssl/certs/ca-certificates.crt
	rm usr/share/wordpress/{.htaccess,wp-config.php,wp-includes/certificates/ca-bundle.crt}
	cp -RL usr/share/wordpress usr/src/wordpress
	cp etc/ssl/certs/ca-certificates.crt usr/src/wordpress/wp-includes/certificates/ca-bundle.crt
	cp "$files/wp-config-docker.php" usr/src/wordpress/
	rm -rf {etc,usr/share,var/lib}/wordpress usr/share/{javascript,php/getid3} usr/share/zoneinfo/{posix,right}
	cp "$files/apache2.conf" etc/apache2/
	ln -s php8.2 usr/bin/php
	for sapi in apache2 cli; do install -D -m 0644 "$files/php.ini" etc/php/8.2/$sapi/php.ini; done
)

find mariadb/usr/bin ! -type d ! -name mariadb ! -name mariadb-admin ! -name mariadb-dump \
	! -name mariadb-install-db ! -name my_print_defaults -delete
mkdir -p mariadb/{etc/mysql,var/lib/mysql}
printf '%s\n' '[mariadbd]' skip-name-resolve character-set-server=utf8mb4 >mariadb/etc/mysql/my.cnf

# pack ARGUMENT…: runs tar so that the same files give the same bytes.
pack() { tar --sort=name --mtime=@1700000000 --numeric-owner --owner=0 --group=0 "$@"; }
pack -C base -cf archive/base.tar .

# image LAYER TAG CONFIG: adds an image of the base and one more layer to the archive.
manifests=()
image() {
	local name=skep.example/$1:$2 base own
	install -D "$files/$1-entrypoint.sh" "$1/usr/local/bin/docker-entrypoint.sh"
	pack -C "$1" -cf "archive/$1.tar" .
	base=$(sha256sum archive/base.tar | cut -c1-64)
	own=$(sha256sum "archive/$1.tar" | cut -c1-64)
	cat >"archive/$1.json" <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "created": "2023-11-14T22:13:20Z",
 "config": {"Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin"], "Entrypoint": ["docker-entrypoint.sh"], $3},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$base", "sha256:$own"]}}
END
	manifests+=("{\"Config\": \"$1.json\", \"RepoTags\": [\"$name\"], \"Layers\": [\"base.tar\", \"$1.tar\"]}")
	echo "${1^^}_IMAGE=$name" >>result/images.env
}
image wordpress 6.1 '"Cmd": ["apache2", "-DFOREGROUND"], "WorkingDir": "/var/www/html", "StopSignal": "SIGWINCH",
 "ExposedPorts": {"80/tcp": {}}, "Volumes": {"/var/www/html": {}}'
image mariadb 10.11 '"Cmd": ["mariadbd"], "ExposedPorts": {"3306/tcp": {}}, "Volumes": {"/var/lib/mysql": {}}'
(IFS=,; echo "[${manifests[*]}]") >archive/manifest.json
(cd archive && pack -cf ../result/images.tar -- *)

rm -rf "$cache"/wordpress-images-* # outdated images
mv result "$dir"
echo "$dir"
