#!/bin/bash
# Fetches Debian's registry into DIR/bin, under the name that Docker Engine's tests run, without installing or starting it.
set -euo pipefail
mkdir -p "${1:?usage: docker-registry.sh DIR}/bin"
dir=$(cd "$1" && pwd)
if [ -x "$dir/bin/registry" ]; then exit 0; fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
"$(dirname "$0")/debian-package.sh" "$work" docker-registry
cp "$work/usr/bin/docker-registry" "$dir/bin/registry"
