#!/bin/sh
# Generates api/*.pb.go from api/proto with the pinned generators. With --check, it fails if they are not current.
# raft.proto is read from the etcd raft module that go.mod pins, never copied into this repository.
set -eu
cd "$(dirname "$0")/.."

# checksum identifies the inputs and the outputs. Building the generators takes minutes, so --check does that only if
# the checksum differs from that of the last generation.
checksum() {
	{
		go list -m go.etcd.io/raft/v3
		find api tools/buf tools/protoc-gen-go tools/protoc-gen-go-grpc -name '*.proto' -o -name '*.pb.go' -o -name go.mod -o -name generate.sh |
			LC_ALL=C sort | xargs sha256sum
	} | sha256sum | cut -d ' ' -f 1
}
if [ "${1:-}" = --check ] && [ "$(checksum)" = "$(cat api/generated.sum)" ]; then exit 0; fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/bin" "$work/src"
for tool in buf protoc-gen-go protoc-gen-go-grpc; do
	path=$(sed -n 's/^tool //p' "tools/$tool/go.mod")
	(cd "tools/$tool" && go build -ldflags "-s -w" -o "$work/bin/$tool" "$path")
done
cp -r api/proto/. "$work/src/"
install -m 0644 "$(go list -m -f '{{.Dir}}' go.etcd.io/raft/v3)/raftpb/raft.proto" "$work/src/raft.proto"
cat >"$work/buf.yaml" <<YAML
version: v2
modules:
  - path: src
YAML
cat >"$work/buf.gen.yaml" <<YAML
version: v2
plugins:
  - local: $work/bin/protoc-gen-go
    out: out
    opt: [module=github.com/skep-dev/skep]
  - local: $work/bin/protoc-gen-go-grpc
    out: out
    opt: [module=github.com/skep-dev/skep]
inputs:
  - directory: src
    exclude_paths: [src/raft.proto]
YAML
(cd "$work" && bin/buf generate)
if [ "${1:-}" = --check ]; then
	mkdir "$work/committed"
	cp --parents api/*.pb.go api/*/*.pb.go "$work/committed/"
	diff -ru "$work/committed/api" "$work/out/api" || { echo "the generated code in api is not current: run make generate" >&2; exit 1; }
	exit 0
fi
rm -f api/*.pb.go api/skepv1/*.pb.go api/networkdb/*.pb.go
cp -r "$work/out/api/." api/
checksum >api/generated.sum
