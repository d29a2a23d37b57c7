#!/bin/sh
# Installs Skep from the files of a release.
set -eu

usage() {
	cat >&2 <<END
Usage: install.sh [--client] [--dir DIR] [--version VERSION] [--which] LOCATION

LOCATION is the URL or the directory that has the files of a release.

On Linux, the script installs the package of a node, which needs root. With --client, and on macOS, it
installs only the client, into DIR: by default /usr/local/bin, or ~/.local/bin if that is not writable.

With --which, it only prints the name of the file that it would install.
END
	exit 2
}

fail() {
	echo "install.sh: $*" >&2
	exit 1
}

has() { command -v "$1" >/dev/null; }

# fetch NAME copies a file of the release into the current directory.
fetch() {
	case $location in
	*://*)
		if has curl; then
			curl -fsSL -o "$1" "$location/$1"
		elif has wget; then
			wget -q -O "$1" "$location/$1"
		else
			fail "downloading needs curl or wget: install one of them"
		fi
		;;
	*) cp "$location/$1" . ;;
	esac || fail "cannot get $location/$1: check that LOCATION has the files of a release"
}

# download PATTERN fetches and verifies the file of the release whose name matches, and sets file to that name.
download() {
	line=$(tr -d '\r' <SHA256SUMS | grep -E "^[0-9a-f]{64} [ *]$1\$" | tail -n 1)
	[ -n "$line" ] || return 1
	file=${line#* ?}
	if $which; then echo "$file" && exit; fi
	echo "Downloading $file"
	fetch "$file"
	if has sha256sum; then sum=$(sha256sum <"$file"); else sum=$(shasum -a 256 <"$file"); fi
	[ "${sum%% *}" = "${line%% *}" ] || fail "the checksum of $file is wrong, so nothing was installed: download it again"
}

install_client() {
	download "skep-client-$version-$os-$arch\\.tar\\.gz" || fail "$location has no client for $os on $arch"
	if [ -z "$dir" ] && [ -w /usr/local/bin ]; then dir=/usr/local/bin; fi
	dir=${dir:-$HOME/.local/bin}
	[ ! -e "$dir/../lib/skep" ] || fail "$dir has the skep of a node, which includes the client: choose another --dir"
	tar -xzf "$file"
	mkdir -p "$dir"
	install -m 755 skep "$dir/skep"
	echo "The client is installed as $dir/skep."
	case :$PATH: in
	*":$dir:"*) ;;
	*) echo "Add $dir to your PATH." ;;
	esac
}

# apt_get runs apt-get, and repeats it for five minutes while another program holds one of its locks, as on a new server
# that updates itself. apt's own timeout covers only the lock of dpkg.
apt_get() {
	tries=0
	until LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get -qq "$@" 2>apt-errors; do
		if [ $tries -eq 60 ] || ! grep -q 'Could not get lock' apt-errors; then
			cat apt-errors >&2
			return 1
		fi
		[ $tries -gt 0 ] || echo "Waiting for another program that uses apt" >&2
		tries=$((tries + 1))
		sleep 5
	done
	cat apt-errors >&2
}

install_node() {
	[ "$(id -u)" -eq 0 ] || fail "installing a node needs root: run the script with sudo, or add --client to install only the client"
	if has apt-get && has dpkg && [ "$(dpkg --print-architecture)" != "$arch" ]; then # a 64-bit kernel below a 32-bit system
		fail "a node needs a system for $arch, but this one is for $(dpkg --print-architecture): install its 64-bit edition"
	fi
	if has apt-get && download "skep_${version}_$arch\\.deb"; then
		apt_get update >/dev/null || echo "install.sh: warning: apt could not update its lists of packages" >&2
		# dpkg cannot ask about an edited skep.yaml, so it keeps it.
		apt_get install -y "./$file" -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold
	elif has dnf && download "skep-$version\\.$machine\\.rpm"; then
		dnf -q install -y "./$file"
	elif download "skep-$version-linux-$arch\\.tar\\.gz"; then
		tar -xzf "$file" -C /usr/local --strip-components=1
		echo "Skep is installed in /usr/local. To start a node on this machine, run: skep up"
		echo "If a node already runs here, restart it in the new version: skep restart"
	else
		fail "the release has no package$wanted for this distribution on $arch"
	fi
	has restic || echo "install.sh: warning: backups of volumes need restic, which is missing: install the package restic" >&2
}

# Everything runs from main, so that a script that was cut off during its download does nothing.
main() {
	client=false which=false wanted='' dir='' location='' version='[0-9][0-9.-]*([-~]dev[0-9-]*)?'
	while [ $# -gt 0 ]; do
		case $1 in
		--client) client=true ;;
		--which) which=true ;;
		--version)
			[ $# -gt 1 ] || usage
			version="$2(-[0-9]+)?" wanted=" of version $2"
			case $2 in *-dev) version="${2%-dev}[-~]dev(-[0-9]+)?" ;; esac # a .deb and an .rpm write ~dev
			shift
			;;
		--dir)
			[ $# -gt 1 ] || usage
			case $2 in
			/*) dir=$2 ;;
			*) dir=$PWD/$2 ;;
			esac
			shift
			;;
		-*) usage ;;
		*)
			[ -z "$location" ] || usage
			location=${1%/}
			;;
		esac
		shift
	done
	case $location in
	'') usage ;;
	*://* | /*) ;;
	*) location=$PWD/$location ;;
	esac
	case $(uname -s) in
	Linux) os=linux ;;
	Darwin) os=darwin client=true ;;
	*) fail "this script supports Linux and macOS: on Windows, unpack $location/skep-client-VERSION-windows-amd64.zip" ;;
	esac
	case $(uname -m) in
	x86_64 | amd64) arch=amd64 machine=x86_64 ;;
	aarch64 | arm64) arch=arm64 machine=aarch64 ;;
	*) fail "Skep runs on amd64 and arm64, not on $(uname -m)" ;;
	esac
	[ -z "$dir" ] || $client || fail "--dir applies only to the client: add --client"

	work=$(mktemp -d)
	trap 'rm -rf "$work"' EXIT
	chmod 755 "$work" # apt reads packages as another user
	cd "$work"
	fetch SHA256SUMS
	if $client; then install_client; else install_node; fi </dev/null
}

main "$@"
