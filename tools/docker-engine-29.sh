#!/bin/bash
# Builds Docker Engine 29 with its containerd and runc into DIR, for bench and e2e/interop. The modules tools/dockerd,
# tools/containerd and tools/runc pin the versions. The first build takes about ten minutes on two cores.
set -euo pipefail
mkdir -p "${1:?usage: docker-engine-29.sh DIR}"
dir=$(cd "$1" && pwd)
cd "$(dirname "$0")"
./deps.sh engine-29

# build MODULE TAGS builds the programs that the tool directives of a module name.
build() {
	CGO_ENABLED=0 "${GO:-go}" -C "$1" build -trimpath -buildvcs=false -tags "$2" \
		-ldflags '-s -w -X github.com/moby/moby/v2/dockerversion.Version=29' -o "$dir/" tool
}
./runc/build.sh "$("${GO:-go}" env GOARCH)" "$dir/runc"
build containerd 'no_cri no_btrfs no_zfs no_devmapper'
build dockerd 'netgo osusergo static_build nri_no_wasm exclude_graphdriver_btrfs'
