#!/bin/bash
# Fetches Debian's kernel for virtual machines into DIR without installing it. TestGuestKernel
# boots it to test features that the host's kernel may lack.
set -euo pipefail
mkdir -p "${1:?usage: guest-kernel.sh DIR}"
dir=$(cd "$1" && pwd)
if [ -s "$dir/vmlinuz" ]; then exit 0; fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
package() { apt-cache depends linux-image-cloud-amd64 2>/dev/null | awk '/Depends: linux-image/ {print $2; exit}'; }
[ -n "$(package)" ] || apt-get update -qq || true
"$(dirname "$0")/debian-package.sh" "$work" "$(package | grep . || echo linux-image-cloud-amd64)"
rm -rf "$dir/modules"
mv "$work/lib/modules" "$dir/modules"
mv "$work"/boot/vmlinuz-* "$dir/vmlinuz"
