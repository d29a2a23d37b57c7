#!/bin/bash
# Prepares a sandbox of packaging/fresh.sh: host.sh KEY
# It serves SSH with that key, as the host's and as root's, until standard input is closed.
set -euo pipefail
[ $$ = 1 ] # only in a sandbox
rm -rf /usr/{,local/}bin/skep /root/.{docker,ssh,bashrc,profile,bash_profile} /etc/profile.d/* /etc/apt/sources.list /etc/apt/sources.list.d/*
echo "127.0.0.1 localhost $FRESH_NAME" >/etc/hosts
ip link delete eth0 # the test adds the links

# The sandboxes share the cgroups and the kernel of the host.
mkdir -p /etc/skep /run/sshd /root/.ssh
echo "cgroup-parent: /$CGROUP" >/etc/skep/skep.yaml
echo force-confold >/etc/dpkg/dpkg.cfg.d/hosts
[ ! -f /etc/default/ufw ] || sed -i '/^IPT_SYSCTL=/d; s/^IPT_MODULES=.*/IPT_MODULES=""/' /etc/default/ufw

install -m 600 "$1" /root/.ssh/id_ed25519
cp "$1.pub" /root/.ssh/authorized_keys
echo "* $(cat "$1.pub")" >/root/.ssh/known_hosts
/usr/sbin/sshd -f /dev/null -h "$1" -o StrictModes=no
echo ready
cat >/dev/null
[ ! -f /var/lib/skep/up.json ] || skep down
