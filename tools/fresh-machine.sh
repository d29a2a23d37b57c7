#!/bin/bash
# Follows the README on a fresh machine: fresh-machine.sh [COMMAND]
#
# It builds a minimal Debian root file system with Go, git and make, clones the current commit into it, and runs
# `make up` and `make test` there, or COMMAND instead. All caches are empty. From the host, the machine gets only the Go
# toolchain and the settings that reach the package mirrors. It has its own mount, PID and network namespaces.
set -euo pipefail
cd "$(dirname "$0")/.."

# enter ROOT COMMAND runs in the new namespaces.
enter() {
	mount --bind "$1" "$1"
	cd "$1"
	mount --rbind /dev dev
	mount -t sysfs sysfs sys
	mount --rbind /sys/fs/cgroup sys/fs/cgroup
	mount -t proc proc proc
	mount -t tmpfs -o mode=0755 tmpfs run
	mkdir run/lock
	hostname fresh
	until [ -s tmp/network-ready ]; do sleep 0.1; done
	pivot_root . mnt
	umount -l /mnt
	cd /root/skep
	mapfile -t settings < <(env | grep -iE '^(GOPROXY|GOSUMDB|(https?|no)_proxy)=')
	# This shell stays the init process, and so reaps orphans.
	exec env -i HOME=/root PATH=/usr/local/go/bin:/usr/sbin:/usr/bin:/sbin:/bin "${settings[@]}" bash -c "$2"'; exit $?'
}

# readme runs on the machine.
readme() {
	local target begin status=0 times=()
	for target in up test; do
		begin=$SECONDS
		make "$target" || status=$?
		times+=("make $target: exit status $status after $(((SECONDS - begin) / 60)) min $(((SECONDS - begin) % 60)) s")
		[ "$status" -eq 0 ] || break
	done
	[ ! -x bin/skep ] || make down || status=$?
	printf '%s\n' "${times[@]}"
	return "$status"
}

if [ "${1:-}" = --enter ]; then enter "$2" "$3"; fi

if pgrep -x skep-containerd >/dev/null; then
	echo "A Skep node runs on this host, and would share its cgroups with the fresh machine. Stop it first: make down" >&2
	exit 1
fi
git rev-parse --verify --quiet HEAD >/dev/null || { echo "make fresh tests a commit: run it in a git clone." >&2 && exit 1; }
git diff --quiet HEAD || echo "Uncommitted changes are not tested." >&2
root=$(mktemp -d "${TMPDIR:-/var/tmp}/skep-fresh.XXXXXX")
cleanup() {
	[ -z "${machine:-}" ] || kill -KILL "$machine" 2>/dev/null || true
	[ -z "${network:-}" ] || kill "$network" 2>/dev/null || true
	wait
	if [ -d "$root/root/skep/bin/results" ]; then mkdir -p bin/results && cp -rT "$root/root/skep/bin/results" bin/results/fresh; fi
	rm -rf --one-file-system "$root"
}
trap cleanup EXIT
chmod 0755 "$root"

echo "building a Debian 12 root file system"
mmdebstrap --quiet --variant=minbase --include=ca-certificates,git,make \
	--aptopt="$(apt-config dump Acquire | grep -E '^Acquire::(https?::Proxy|Check-[A-Za-z-]*) ' || echo '#')" bookworm "$root"
cp -aT "$(go env GOROOT)" "$root/usr/local/go"
cp /etc/ssl/certs/ca-certificates.crt "$root/usr/local/share/ca-certificates/host.crt"
cp /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
echo "127.0.0.1 localhost fresh" >"$root/etc/hosts"
echo "nameserver 192.168.254.3" >"$root/etc/resolv.conf" # slirp4netns forwards to the host's
git clone --quiet --no-local . "$root/root/skep" # also copies the objects that this clone borrows from another
git -C "$root/root/skep" checkout --quiet --detach "$(git rev-parse HEAD)"

unshare --mount --pid --fork --kill-child --net --uts --ipc --propagation private \
	tools/fresh-machine.sh --enter "$root" "${1:-$(declare -f readme); readme}" &
machine=$!
while [ "$(readlink "/proc/$machine/ns/net")" = "$(readlink /proc/self/ns/net)" ]; do sleep 0.1; done
slirp4netns --configure --cidr 192.168.254.0/24 --disable-host-loopback --ready-fd 3 "$machine" eth0 3>"$root/tmp/network-ready" >/dev/null &
network=$!
wait -n "$machine" "$network"
