#!/bin/bash
# Fetches Debian's Docker Engine and its containerd into DIR without installing or starting them.
# The interop tests run this engine, and the other end-to-end tests use its client if the host has none.
set -euo pipefail
mkdir -p "${1:?usage: docker-engine.sh DIR}"
dir=$(cd "$1" && pwd)
if [ -x "$dir/usr/sbin/dockerd" ] && [ -x "$dir/usr/bin/containerd" ]; then exit 0; fi
"$(dirname "$0")/debian-package.sh" "$dir" docker.io containerd
