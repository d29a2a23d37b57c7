#!/bin/bash
# Builds the images of examples/shop from the packages of Debian 12, and prints the directory that has them:
# images.tar for `docker load`, and images.env with their names for the compose file. It needs no root and installs
# nothing. The result is cached for each content of this script and each set of package versions.
set -euo pipefail
umask 022
recipe=$(sha256sum <"$0")

# Packages are unpacked without their dependencies, so each list names the libraries that its programs load.
declare -A packages=(
	[base]="busybox-static libc6 libcrypt1 libgcc-s1 libssl3 zlib1g"
	[python]="python3.11-minimal libpython3.11-minimal libpython3.11-stdlib libexpat1"
	[postgres]="postgresql-15 postgresql-client-15 tzdata libpq5 libreadline8 libtinfo6 libicu72 libstdc++6 libxml2
		liblz4-1 liblzma5 libzstd1 libpam0g libaudit1 libcap-ng0 libsystemd0 libcap2 libgcrypt20 libgpg-error0
		libgssapi-krb5-2 libkrb5-3 libk5crypto3 libkrb5support0 libcom-err2 libkeyutils1 libldap-2.5-0 libsasl2-2
		libgnutls30 libgmp10 libhogweed6 libnettle8 libidn2-0 libunistring2 libp11-kit0 libffi8 libtasn1-6"
)
postgres_uid=70

cache=${SKEP_CACHE:-${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/skep}
mkdir -p "$cache"/shop-apt/{archives,lists}/partial
cache=$(realpath "$cache")
exec 9>"$cache/shop-apt/script.lock"
flock 9
work=$(mktemp -d "$cache/new.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"

# apt uses the sources of this machine, with package lists of its own and without the hooks of other programs.
printf '#clear APT::Update::%s;\n' Pre-Invoke Post-Invoke Post-Invoke-Success >apt.conf
apt_get() {
	apt-get -qq -c "$work/apt.conf" -o Dir::State::lists="$cache/shop-apt/lists" -o Dir::State::status=/dev/null \
		-o Dir::Cache="$cache/shop-apt" -o Dir::Cache::pkgcache=pkgcache.bin -o Acquire::Languages=none \
		-o APT::Sandbox::User="$(id -un)" "$@"
}
if [ -z "$(find "$cache/shop-apt" -maxdepth 1 -name updated -mtime -1)" ]; then
	if apt_get update --error-on=any >&2; then
		touch "$cache/shop-apt/updated"
	else
		echo "shop-images.sh: apt-get update failed; using the package lists that are there" >&2
	fi
fi
# shellcheck disable=SC2068 # the lists are split into words
if ! versions=$(apt_get download --print-uris ${packages[@]} | cut -d' ' -f2 | LC_ALL=C sort); then
	echo "shop-images.sh: apt cannot find the packages: run this on Debian 12, with access to a Debian mirror" >&2
	exit 1
fi
dir=$cache/shop-images-$(echo "$recipe $versions" | sha256sum | cut -c1-16)
if [ -s "$dir/images.tar" ]; then echo "$dir"; exit 0; fi

echo "shop-images.sh: building the images" >&2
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
cat >base/etc/passwd <<END
root:x:0:0::/root:/bin/sh
postgres:x:$postgres_uid:$postgres_uid::/var/lib/postgresql:/bin/sh
nobody:x:65534:65534::/:/bin/false
END
printf '%s\n' root:x:0: "postgres:x:$postgres_uid:" nobody:x:65534: >base/etc/group
printf '%s\n' 'passwd: files' 'group: files' 'hosts: files dns' >base/etc/nsswitch.conf

ln -s python3.11 python/usr/bin/python3

# Without the JIT compiler, which needs LLVM.
rm -rf postgres/usr/lib/postgresql/15/lib/{bitcode,llvmjit*} postgres/usr/share/postgresql/15/man postgres/usr/share/zoneinfo/{posix,right}
mkdir -p postgres/usr/local/bin owned/var/{lib/postgresql/data,run/postgresql}
chmod 0700 owned/var/lib/postgresql/data
cat >postgres/usr/local/bin/entrypoint <<'END'
#!/bin/sh
# Initializes an empty data directory from POSTGRES_PASSWORD or its _FILE, POSTGRES_DB and /docker-entrypoint-initdb.d, and runs the command.
set -eu
if [ "$1" = postgres ] && [ ! -s "$PGDATA/PG_VERSION" ]; then
	password=${POSTGRES_PASSWORD:-$(cat "$POSTGRES_PASSWORD_FILE")}
	printf '%s\n' "$password" | initdb --username=postgres --pwfile=/dev/stdin --auth-local=trust --auth-host=scram-sha-256 \
		--encoding=UTF8 --locale=C --no-instructions
	echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
	echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
	echo "CREATE DATABASE \"$POSTGRES_DB\"" | postgres --single -c exit_on_error=on postgres >/dev/null
	for file in /docker-entrypoint-initdb.d/*.sql; do
		[ ! -e "$file" ] || postgres --single -j -c exit_on_error=on "$POSTGRES_DB" <"$file" >/dev/null
	done
fi
exec "$@"
END
chmod 0755 postgres/usr/local/bin/entrypoint

# pack UID ARGUMENT…: runs tar so that the same files give the same bytes.
pack() { tar --sort=name --mtime=@1700000000 --numeric-owner --owner="$1" --group="$1" "${@:2}"; }
for layer in "${!packages[@]}"; do pack 0 -C "$layer" -cf "archive/$layer.tar" .; done
pack 0 -C owned --no-recursion -rf archive/postgres.tar ./var ./var/lib ./var/run
pack $postgres_uid -C owned -rf archive/postgres.tar ./var/lib/postgresql ./var/run/postgresql

# image LAYER TAG CONFIG: adds an image of the base and one more layer to the archive.
manifests=()
image() {
	local name=skep.example/shop-$1:$2 base own
	base=$(sha256sum archive/base.tar | cut -c1-64)
	own=$(sha256sum "archive/$1.tar" | cut -c1-64)
	cat >"archive/$1.json" <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "created": "2023-11-14T22:13:20Z", "config": {$3},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$base", "sha256:$own"]}}
END
	manifests+=("{\"Config\": \"$1.json\", \"RepoTags\": [\"$name\"], \"Layers\": [\"base.tar\", \"$1.tar\"]}")
	echo "${1^^}_IMAGE=$name" >>result/images.env
}
image python 3.11 '"Env": ["PATH=/usr/bin:/bin"], "Cmd": ["python3"]'
image postgres 15 '"Env": ["PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin", "PGDATA=/var/lib/postgresql/data"],
 "User": "postgres", "Entrypoint": ["/usr/local/bin/entrypoint"], "Cmd": ["postgres"],
 "ExposedPorts": {"5432/tcp": {}}, "Volumes": {"/var/lib/postgresql/data": {}}, "StopSignal": "SIGINT"'
(IFS=,; echo "[${manifests[*]}]") >archive/manifest.json
(cd archive && pack 0 -cf ../result/images.tar -- *)

rm -rf "$cache"/shop-images-* # outdated images
mv result "$dir"
echo "$dir"
