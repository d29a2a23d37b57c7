#!/bin/bash
# Completes a release beside its packages: release.sh BIN DIST PLATFORM…
# It adds the clients for each PLATFORM, such as darwin-arm64, from BIN/client/PLATFORM; the examples; the install script;
# and the checksums of everything. SOURCE_DATE_EPOCH is the date of the files in the archives.
set -euo pipefail
umask 022
export LC_ALL=C TZ=UTC SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:?must be the time of the commit}"
bin=$(realpath "$1")
dist=$(mkdir -p "$2" && realpath "$2")
shift 2
cd "$(dirname "$0")/.."
version=$(sed -n 's/^const version = "\(.*\)"$/\1/p' cmd/skep/version.go)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

pack() { tar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --format=gnu -c "$@" | gzip -n; }

rm -f "$dist"/skep-client-*
for platform; do
	program=skep archive=$dist/skep-client-$version-$platform
	if [[ $platform == windows-* ]]; then program=skep.exe; fi
	install -D -m 755 "$bin/client/$platform/$program" "$work/$platform/$program"
	./packaging/licences.sh "$work/$platform/$program" >"$work/$platform/copyright"
	if [ $program = skep ]; then
		pack -C "$work/$platform" copyright skep >"$archive.tar.gz"
	else
		(cd "$work/$platform" && touch -d "@$SOURCE_DATE_EPOCH" ./* && zip -qX "$archive.zip" copyright skep.exe)
	fi
done
pack examples/notes/{README.md,Dockerfile,requirements.txt,*.py,migrations/*.sql} examples/prometheus/{README.md,*.{yaml,yml}} \
	examples/postgres-pitr/{README.md,compose.yaml,pg_hba.conf,scripts/*.sh} examples/uploads/{README.md,Dockerfile,compose.yaml,app.py} \
	examples/wordpress/{README.md,*.yaml} examples/shop/{README.md,*.{yaml,py,sql}} >"$dist/examples.tar.gz"
install -m 755 packaging/install.sh "$dist"
(cd "$dist" && sha256sum -- *"${version%-dev}"* examples.tar.gz install.sh >SHA256SUMS)
