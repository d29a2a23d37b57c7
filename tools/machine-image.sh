#!/bin/bash
# Builds the disk of a small Debian machine with systemd, and prints the directory that contains it: disk.raw,
# vmlinuz and initrd. The result is cached until this script changes. With the argument "selinux", the machine has a
# labelled file system and Debian 13, whose SELinux policy is the first with a module for containers. With "trixie",
# it has Debian 13 with AppArmor.
set -euo pipefail
packages=systemd-sysv,udev,dbus,systemd-timesyncd,linux-image-cloud-amd64,initramfs-tools,iproute2,procps,kmod,ca-certificates,crun,nftables,curl
inputs=("$0")
# shellcheck disable=SC2016 # mmdebstrap expands $1 in the hooks
if [ "${1:-}" = selinux ]; then
	name=selinux suite=trixie
	packages+=,netbase,selinux-policy-default
	export module
	module=$(realpath "$(dirname "$0")/../packaging/selinux/skep.cil")
	inputs+=("$module") # installed here, because that takes minutes in the emulator
	hook='cp "$module" "$1/root" && chroot "$1" semodule --noreload -i /root/skep.cil &&
		chroot "$1" setfiles -F -e /proc -e /sys -e /dev /etc/selinux/default/contexts/files/file_contexts /'
elif [ "${1:-}" = trixie ]; then
	name=trixie suite=trixie hook=true
	packages+=,apparmor,netbase
else
	name=machine suite=bookworm
	packages+=,apparmor,needrestart,netbase,firewalld,network-manager # the last two are disabled until a test enables them
	hook='chroot "$1" systemctl --quiet disable firewalld NetworkManager NetworkManager-wait-online'
fi
cache=${SKEP_CACHE:-${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/skep}
dir=$cache/$name-$(cat "${inputs[@]}" | sha256sum | cut -c1-16)
if [ -s "$dir/disk.raw" ]; then echo "$dir"; exit 0; fi
rm -rf "${cache:?}/$name"-* # outdated images
mkdir -p "$cache"
work=$(mktemp -d "$cache/new.XXXXXX")
trap 'rm -rf "$work"' EXIT
chmod 0755 "$work"

# Files added to Debian's packages.
files=$work/files
mkdir -p "$files"/etc/{systemd/system,systemd/network,initramfs-tools/conf.d} "$files/usr/local/sbin"
echo machine >"$files/etc/hostname"
echo '127.0.0.1 localhost machine' >"$files/etc/hosts"
echo '/dev/vda / ext4 errors=remount-ro 0 1' >"$files/etc/fstab"
printf 'MODULES=list\nCOMPRESS=gzip\n' >"$files/etc/initramfs-tools/conf.d/machine"
printf '%s\n' virtio_pci virtio_blk ext4 quota_v2 >"$files/etc/initramfs-tools/modules"
printf '[Match]\nName=e*\n[Network]\nDHCP=ipv4\n' >"$files/etc/systemd/network/lan.network"
cat >"$files/etc/systemd/system/commands.service" <<'END'
[Unit]
Description=Runs the commands that the test sends
DefaultDependencies=no
After=systemd-udevd.service systemd-remount-fs.service
[Service]
ExecStart=/usr/local/sbin/commands
KillMode=process
OOMScoreAdjust=-900
Restart=always
RestartSec=1
[Install]
WantedBy=sysinit.target
END
# A line is a number and a command in base64; the reply is the number, the status and the output.
cat >"$files/usr/local/sbin/commands" <<'END'
#!/bin/bash
port=/dev/virtio-ports/commands
until [ -c "$port" ]; do sleep 0.2; done
exec 5<>"$port"
while :; do
	read -r number command <&5 || { sleep 0.2; continue; } # the test is not connected
	bash -c "$(base64 -d <<<"$command")" 5<&- </dev/null >/run/output 2>&1 # a file, so that background processes do not block the reply
	echo "$number $? $(base64 -w0 /run/output)" >&5
done
END
chmod 0755 "$files/usr/local/sbin/commands"

command -v mmdebstrap >/dev/null || { echo "needs mmdebstrap: make deps-machines" >&2; exit 1; }
# shellcheck disable=SC2016 # mmdebstrap expands $1 in the hooks
mmdebstrap --quiet --variant=minbase --include="$packages" \
	--dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
	--setup-hook='mkdir -p "$1/etc"' \
	--essential-hook="tar -C '$files' --owner=0 --group=0 -c . | tar -C \"\$1\" --keep-directory-symlink -x" \
	--customize-hook='chroot "$1" systemctl --quiet enable systemd-networkd systemd-networkd-wait-online commands' \
	--customize-hook='chroot "$1" systemctl --quiet mask getty@tty1 e2scrub_reap e2scrub_all.timer' \
	--customize-hook='chroot "$1" systemctl --quiet mask apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer fstrim.timer' \
	--customize-hook='chroot "$1" passwd --quiet --delete root' \
	--customize-hook='mkdir -p "$1/var/log/journal"' \
	--customize-hook='rm -rf "$1"/var/lib/apt/lists/* "$1"/var/cache/apt/*.bin' \
	--customize-hook="$hook" \
	"$suite" "$work/root" >&2
mkdir "$work/machine"
cp "$work"/root/boot/vmlinuz-* "$work/machine/vmlinuz"
cp "$work"/root/boot/initrd.img-* "$work/machine/initrd"
rm -f "$work"/root/boot/*
mke2fs -q -t ext4 -O quota,project -E quotatype=prjquota -L machine -d "$work/root" "$work/machine/disk.raw" 6G >&2
mv "$work/machine" "$dir"
echo "$dir"
