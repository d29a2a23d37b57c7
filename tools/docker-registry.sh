#!/bin/bash
# Fetches Debian's registry into DIR/bin, under the name that Docker Engine's tests run, without installing or starting it.
set -euo pipefail
mkdir -p "${1:?usage: docker-registry.sh DIR}/bin"
dir=$(cd "$1" && pwd)
if [ -x "$dir/bin/registry" ]; then exit 0; fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 0755 "$work"
cd "$work"
apt-get download docker-registry >/dev/null 2>&1 || { apt-get update -qq && apt-get download docker-registry >/dev/null; }
dpkg -x ./*.deb .
cp usr/bin/docker-registry "$dir/bin/registry"
