#!/bin/bash
# Installs, uses, upgrades and removes the package, and checks each step: cycle.sh MANAGER OLD NEW HELLO
#   MANAGER   apt or dnf
#   OLD, NEW  repositories with one version each, made for http://127.0.0.1:8000
#   HELLO     directory with the image hello.tar
# It modifies the host, so run it under fresh.sh.
set -euo pipefail
export LC_ALL=C DEBIAN_FRONTEND=noninteractive
manager=$1 old=$2 new=$3 hello=$4
fail() { echo "FAIL: $*" >&2 && exit 1; }
quiet() { "$@" >/tmp/packages.log 2>&1 || fail "$*: $(cat /tmp/packages.log)"; }
step() { echo "$SECONDS s: $*"; }
serve() { # DIR
	if [ -n "${server:-}" ]; then { kill "$server" && wait "$server"; } || true; fi
	busybox httpd -f -p 127.0.0.1:8000 -h "$1" &
	server=$!
	curl -fsS --retry 20 --retry-delay 1 --retry-connrefused -o /dev/null http://127.0.0.1:8000/skep.asc
}
case $manager in
apt)
	rm -rf /etc/apt/sources.list* /var/lib/man-db/auto-update
	mkdir -p /etc/apt/keyrings /etc/apt/sources.list.d
	add() {
		curl -fsS http://127.0.0.1:8000/skep.asc -o /etc/apt/keyrings/skep.asc
		curl -fsS http://127.0.0.1:8000/skep.sources -o /etc/apt/sources.list.d/skep.sources
		quiet apt-get -qq update
		quiet apt-get -qq install --no-install-recommends skep
	}
	upgrade() { quiet apt-get -qq update && quiet apt-get -qq upgrade; }
	remove() { quiet apt-get -qq remove skep; }
	version() { dpkg-query --show --showformat '${Version}' skep; }
	;;
dnf)
	rm -rf /etc/yum.repos.d
	mkdir -p /etc/yum.repos.d
	add() {
		curl -fsS http://127.0.0.1:8000/skep.repo -o /etc/yum.repos.d/skep.repo
		quiet dnf --assumeyes install skep
	}
	upgrade() { quiet dnf --assumeyes --refresh upgrade; }
	remove() { quiet dnf --assumeyes remove skep; }
	version() { rpm --query skep; }
	;;
*) fail "there is no package manager $manager: use apt or dnf" ;;
esac

step "install from the repository"
serve "$old"
add
[ -z "$(ls -A /run/skep 2>/dev/null)" ] || fail "the installation started something"
getent group skep >/dev/null || fail "there is no group skep"
man -w skep-deploy >/dev/null 2>&1 || [ -e /usr/share/man/man1/skep-deploy.1.gz ] || fail "there is no man page"

step "run a service"
skep up --cgroup-parent=/skep-packages
skep deploy --load "$hello/hello.tar" examples/hello/compose.yaml
curl -fsS --retry 20 --retry-delay 1 --retry-connrefused http://127.0.0.1:8080/
names=$(skep __completeNoDesc scale "" 2>/dev/null) # as the shell's completion asks
[[ $names == *hello_web=* ]] || fail "the name of the service is not completed: $names"
tasks=$(pgrep -x hello)
daemon=$(head -n 1 /run/skep/skep.pid)

step "upgrade"
serve "$new"
before=$(skep --version) package=$(version)
upgrade
[ "$(version)" != "$package" ] || fail "$manager upgrade did not install the new version"
[ "$(skep --version)" = "$before" ] || fail "the new test version has different binaries"
[ "$(head -n 1 /run/skep/skep.pid)" != "$daemon" ] || fail "the old daemon is still running"
[ "$(pgrep -x hello)" = "$tasks" ] || fail "the upgrade restarted containers"
curl -fsS http://127.0.0.1:8080/

step "remove"
remove
left=$(pgrep -af 'skep|hello$|hello ' | grep -v -e cycle.sh -e gpg-agent || true)
[ -z "$left" ] || fail "processes are left: $left"
! grep skep /proc/mounts | grep -vE '^tmpfs /var/lib/skep(-dev)? ' || fail "mounts are left"
[ -z "$(find /sys/class/net -mindepth 1 -maxdepth 1 ! -name lo ! -name 'eth0*')" ] || fail "links are left: $(ls /sys/class/net)"
[ ! -e /run/docker.sock ] || fail "Docker's socket is left"
[ -z "$(ls -A /run/skep)" ] || fail "/run/skep has $(ls -A /run/skep)"
if command -v nft >/dev/null; then [ -z "$(nft list tables)" ] || fail "rules are left: $(nft list tables)"; fi
[ -z "$(find /sys/fs/cgroup -maxdepth 2 -name skep-packages)" ] || fail "cgroups are left"
[ -d /var/lib/skep/swarm ] || fail "the state of the swarm is gone"
if [ "$manager" = apt ]; then
	[ -e /etc/skep/skep.yaml ] || fail "the configuration is gone before purge"
	step "purge"
	quiet apt-get -qq purge skep
	! getent group skep || fail "the group is left"
	[ -d /var/lib/skep/swarm ] || fail "the state of the swarm is gone"
fi
[ ! -e /etc/skep ] || fail "/etc/skep has $(ls -A /etc/skep)"
step "done"
