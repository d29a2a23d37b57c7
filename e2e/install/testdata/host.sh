#!/bin/bash
# Turns a sandbox of packaging/fresh.sh into one of the hosts of the guide: host.sh KEY
# It serves SSH with that key, as the host's and as root's, until standard input is closed.
set -euo pipefail
[ $$ = 1 ] # only in a sandbox
rm -rf /usr/{,local/}bin/{docker,skep} /root/.{docker,ssh,bashrc,profile,bash_profile} /etc/profile.d/* /etc/apt/sources.list /etc/apt/sources.list.d/*
cat >/etc/hosts <<END
127.0.0.1 localhost
10.99.0.2 releases.test hooks.test
10.99.0.10 laptop
10.99.0.11 server1 notes.test staging.notes.test admin.notes.test
10.99.0.12 server2 notes.test staging.notes.test admin.notes.test
10.99.0.13 server3 notes.test staging.notes.test admin.notes.test
END
echo 'multi on' >/etc/host.conf

# The sandboxes share the cgroups of the host, and have a mirror in place of Docker Hub.
mkdir -p /etc/skep /run/sshd /root/.ssh
printf '%s\n' "cgroup-parent: /$FRESH_LAN-$FRESH_NAME" 'registry-mirror: [http://10.99.0.2:5000]' \
	'insecure-registry: [10.99.0.2:5000]' >/etc/skep/skep.yaml
echo force-confold >/etc/dpkg/dpkg.cfg.d/guide

install -m 600 "$1" /root/.ssh/id_ed25519
cp "$1.pub" /root/.ssh/authorized_keys
echo "* $(cat "$1.pub")" >/root/.ssh/known_hosts
/usr/sbin/sshd -f /dev/null -h "$1" -o StrictModes=no

# The laptop is also the git host, which accepts every deploy key.
if [ "$FRESH_NAME" = laptop ]; then
	printf '[user]\nname = Test Author\nemail = author@example.com\n' >/root/.gitconfig
	git init --quiet --bare --initial-branch main /srv/notes.git
	# shellcheck disable=SC2016 # sshd sets the variable
	/usr/sbin/sshd -f /dev/null -h "$1" -p 2222 -o PidFile=none -o 'AuthorizedKeysCommand=/bin/echo %t %k' \
		-o AuthorizedKeysCommandUser=nobody -o 'ForceCommand=git-shell -c "$SSH_ORIGINAL_COMMAND"'
fi
echo ready
cat >/dev/null
if command -v skep >/dev/null && [ -d /usr/lib/skep ]; then skep down; fi
