#!/bin/bash
# Makes packages of programs that are built: package.sh ARCH BIN OUT FORMAT…
#   ARCH    amd64 or arm64
#   BIN     directory with the programs for it
#   OUT     directory for the packages
#   FORMAT  deb, rpm or tar.gz
# RUNC is the OCI runtime bundled with the packages. SOURCE_DATE_EPOCH is the
# date of everything in the packages: the same programs and date give the same bytes. RELEASE numbers
# packages of the same version, so that a package manager treats the later one as newer.
set -euo pipefail
umask 022
export LC_ALL=C TZ=UTC SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:?must be the time of the commit}"
export ARCH=$1 RELEASE="${RELEASE:-}"
bin=$(realpath "$2")
out=$(mkdir -p "$3" && realpath "$3")
shift 3
RUNC=$(realpath -m "${RUNC:?must be the runc for $ARCH}")
cd "$(dirname "$0")/.."
VERSION=$(sed -n 's/^const version = "\(.*\)"$/\1/p' cmd/skep/version.go)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

install -D -m 755 "$bin/skep" "$work/common/bin/skep"
for name in skep-containerd containerd-shim-skep-v1 skep-keeper skep-router skep-git skep-init skep-buildkit; do
	install -D -m 755 "$bin/$name" "$work/common/lib/skep/$name"
done
${GO:-go} run ./packaging/texts "$work/common/share"
install -D -m 644 packaging/selinux/skep.cil "$work/common/share/skep/skep.cil"
gzip -9n "$work"/common/share/man/man1/*

for format in "$@"; do
	TREE=$work/$format # installed to /usr or /usr/local
	export VERSION TREE
	cp -al "$work/common" "$TREE"
	install -m 755 "$RUNC" "$TREE/lib/skep/runc"
	mkdir -p "$TREE/share/doc/skep"
	./packaging/licences.sh "$TREE/bin/skep" "$TREE"/lib/skep/* > "$TREE/share/doc/skep/copyright"
	cat "$RUNC.copyright" >> "$TREE/share/doc/skep/copyright"
	case $format in
	tar.gz) install -m 644 packaging/skep.yaml "$TREE/share/doc/skep/" ;;
	deb | rpm) install -D -m 644 -t "$TREE/lib/systemd/system" internal/platform/systemd/unitfiles/*.service ;;&
	deb) mv "$TREE/share/zsh/site-functions" "$TREE/share/zsh/vendor-completions" ;; # where Debian's zsh looks
	rpm) ;;
	*)
		echo "package.sh: there is no format $format: use deb, rpm or tar.gz" >&2
		exit 1
		;;
	esac
	find "$TREE" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +
	if [ "$format" = tar.gz ]; then
		tar -C "$TREE" --sort=name --owner=0 --group=0 --numeric-owner --format=gnu --transform "s,^\.,skep-$VERSION," -c . |
			gzip -n > "$out/skep-$VERSION-linux-$ARCH.tar.gz"
	else
		bin/nfpm package --config packaging/nfpm.yaml --packager "$format" --target "$out/" >/dev/null
	fi
done
