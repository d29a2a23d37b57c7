#!/bin/bash
# Makes the packages for several architectures: all.sh BIN DIST "ARCH…" "FORMAT…"
# The programs for the host's architecture are in BIN, all others in BIN/linux-ARCH.
set -euo pipefail
cd "$(dirname "$0")/.."
bin=$1 dist=$2 go=${GO:-go}
read -ra formats <<<"$4"
version=$(sed -n 's/^const version = "\(.*\)"$/\1/p' cmd/skep/version.go)
mkdir -p "$dist"
rm -f "$dist"/{SHA256SUMS,*.deb,*.rpm,*.tar.gz,*.cdx.json}
for arch in $3; do
	case $arch in
	amd64 | arm64) ;;
	*)
		echo "make packages: there are no packages for $arch: use ARCH=amd64 or ARCH=arm64" >&2
		exit 1
		;;
	esac
	programs=$bin
	if [ "$arch" != "$($go env GOHOSTARCH)" ]; then programs=$bin/linux-$arch; fi
	GOARCH=$arch make --no-print-directory programs buildkit BIN="$programs"
	export RUNC="$bin/linux-$arch/runc"
	./tools/runc/build.sh "$arch" "$RUNC"
	./packaging/package.sh "$arch" "$programs" "$dist" "${formats[@]}"
	for program in "$programs"/{skep,skep-containerd,containerd-shim-skep-v1,skep-keeper,skep-router,skep-git,skep-init,skep-buildkit} "$RUNC"; do
		"$bin/cyclonedx-gomod" bin -json -std -noserial -notimestamp \
			-output "$dist/$(basename "$program")-$version-linux-$arch.cdx.json" "$program" 2>/dev/null
	done
done
(cd "$dist" && sha256sum -- *"${version%-dev}"* > SHA256SUMS)
echo "packages are in $dist:"
ls -sh "$dist"
