#!/bin/bash
# Unpacks Debian packages without installing them: debian-package.sh DIR PACKAGE…
set -euo pipefail
mkdir -p "${1:?usage: debian-package.sh DIR PACKAGE…}"
dir=$(cd "$1" && pwd)
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 0755 "$work"
cd "$work"
if ! apt-get download "$@" >/dev/null 2>&1; then
	apt-get update -qq || true # an unrelated source may be unreachable
	apt-get download "$@" >/dev/null || { echo "Cannot download these Debian packages with apt: $*" >&2 && exit 1; }
fi
for package in ./*.deb; do dpkg -x "$package" "$dir"; done
