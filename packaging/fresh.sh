#!/bin/bash
# Runs a command in a sandbox whose file system starts as a copy of the host's: fresh.sh CMD…
# Nothing that the command installs, starts or changes affects the host. The sandbox has an isolated
# network with the address 10.99.0.1. It needs root.
#
# To connect several sandboxes, FRESH_LAN names a network namespace with the bridge br0. FRESH_NAME and FRESH_ADDR are
# then the host name and address.
set -euo pipefail
if [ "${FRESH:-}" = "" ]; then
	FRESH=$(mktemp -d)
	export FRESH
	trap 'rmdir "$FRESH"' EXIT
	unshare --mount --pid --fork --kill-child --net --uts --ipc --propagation private "$0" "$@" && exit 0 || exit $?
fi
# Overlay file systems do not nest, so /var/lib/skep is a tmpfs.
work=$PWD
mount -t tmpfs fresh "$FRESH"
mkdir "$FRESH"/{upper,work,root}
mount -t overlay overlay -o "lowerdir=/,upperdir=$FRESH/upper,workdir=$FRESH/work" "$FRESH/root"
cd "$FRESH/root"
mount --rbind /dev dev
mount -t sysfs sysfs sys
mount --rbind /sys/fs/cgroup sys/fs/cgroup
mount -t proc proc proc
for dir in run var/lib/skep var/lib/skep-dev; do # hides the host's nodes
	mkdir -p "$dir"
	mount -t tmpfs tmpfs "$dir"
done
mkdir run/lock
rm -f etc/resolv.conf # without it, a lookup of a name fails at once
hostname "${FRESH_NAME:-fresh}"
ip link set lo up
if [ -n "${FRESH_LAN:-}" ]; then
	ip link add eth0 type veth peer name "$FRESH_NAME" netns "$FRESH_LAN"
	nsenter --net="/run/netns/$FRESH_LAN" ip link set "$FRESH_NAME" master br0 up
else
	ip link add eth0 type veth peer name eth0-peer
	ip link set eth0-peer up
fi
ip addr add "${FRESH_ADDR:-10.99.0.1}/24" dev eth0
ip link set eth0 up
ip route add default via 10.99.0.2
mkdir -p mnt/old
pivot_root . mnt/old
umount -l /mnt/old
unset FRESH
cd "$work"
exec "$@"
