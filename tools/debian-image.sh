#!/bin/bash
# Builds the root file system that stands in for debian:12-slim in tests, and prints the path of its archive. It has no
# package sources, and already has the packages of examples/postgres-ha and examples/keepalived, so that their
# Dockerfiles build without a network. The result is cached until this script changes.
set -euo pipefail
packages=postgresql-15-auto-failover,keepalived,curl,iproute2

cache=${SKEP_CACHE:-${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/skep}
archive=$cache/debian-image-$(sha256sum <"$0" | cut -c1-16).tar
mkdir -p "$cache"
exec 9>"$cache/debian-image.lock"
flock 9
if [ ! -s "$archive" ]; then
	echo "debian-image.sh: building the image" >&2
	rm -f "$cache"/debian-image-* # outdated or incomplete
	options=(--dpkgopt=force-unsafe-io)
	# Without documentation, and without PostgreSQL's JIT compiler, which is half of the size.
	for path in /usr/share/{doc,i18n,locale}/'*' '/usr/lib/*/'{libLLVM,libz3,llvmjit,bitcode/,gconv/}'*'; do
		options+=(--dpkgopt="path-exclude=$path")
	done
	# shellcheck disable=SC2016 # mmdebstrap expands $1 in the hook
	mmdebstrap --quiet --variant=apt --format=tar --include="$packages" "${options[@]}" \
		--customize-hook=': >"$1/etc/apt/sources.list"' bookworm "$archive.new" >&2
	mv "$archive.new" "$archive"
fi
echo "$archive"
