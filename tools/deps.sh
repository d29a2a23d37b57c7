#!/bin/bash
# Installs what prerequisites.txt lists for make targets: deps.sh [TARGET]…
# It names everything that it cannot install. BIN is the directory for programs that are not installed on the host.
set -euo pipefail
tools=$(cd "${0%/*}" && pwd)
bin=${BIN:-$tools/../bin}
packages=() conda=() scripts=() root=false
declare -A seen

installed() { # COMMAND or /PATH
	case $1 in
	/*) [ -e "$1" ] ;;
	*) command -v "$1" >/dev/null ;;
	esac
}

# collect TARGET adds the prerequisites of a target that are missing.
collect() {
	local target kind name check known=false
	while read -r target kind name check; do
		[ "$target" = "$1" ] || continue
		known=true
		[ -z "${seen["$kind $name"]:-}" ] || continue
		seen["$kind $name"]=1
		case $kind in
		target) collect "$name" ;;
		root) root=true ;;
		apt) installed "$check" || packages+=("$name") ;;
		conda) [ -e "$bin/$check" ] || conda+=("$name ${check%/bin/*}") ;;
		docker) installed docker || scripts+=("docker-engine.sh docker-engine") ;;
		script) scripts+=("$name $check") ;;
		*) fail "tools/prerequisites.txt: the target $target has a prerequisite of the unknown kind \"$kind\"" ;;
		esac
	done <"$tools/prerequisites.txt"
	$known || fail "tools/prerequisites.txt has no target \"$1\""
}

fail() {
	printf '%s\n' "$@" >&2
	exit 1
}

# refuse REASON… ends with what can run on this host instead.
refuse() {
	fail "$@" "" "These need only Go:" \
		"  make build                    builds the programs" \
		"  go test ./internal/core/...   tests the scheduler, the orchestrator and the other decisions" \
		"  go test ./internal/sim        tests whole swarms in a simulation"
}

# collect_all finds what the targets in the arguments lack.
collect_all() {
	packages=() conda=() scripts=() seen=()
	for wanted in "${@:-run}"; do collect "$wanted"; done
}
collect_all "$@"

lacks=()
if $root && [ "$(id -u)" -ne 0 ]; then lacks+=("The target ${*:-run} needs root, for containers and network namespaces."); fi
if [ "${#packages[@]}" -gt 0 ]; then
	if ! installed apt-get; then
		lacks+=("This host has no apt. Install the equivalents of these Debian packages: ${packages[*]}")
	elif [ "$(id -u)" -ne 0 ]; then
		lacks+=("These Debian packages are missing: sudo apt-get install ${packages[*]}")
	fi
fi
[ "${#lacks[@]}" -eq 0 ] || refuse "${lacks[@]}"

if [ "${#packages[@]}" -gt 0 ]; then
	echo "installing: ${packages[*]}"
	apt=(apt-get -qq -o Acquire::Retries=1 -o Acquire::http::Timeout=10)
	"${apt[@]}" update || true # an unrelated source may be unreachable
	DEBIAN_FRONTEND=noninteractive "${apt[@]}" install -y --no-install-recommends "${packages[@]}" >/dev/null ||
		refuse "Cannot install these Debian packages; apt's error is above: ${packages[*]}"
	collect_all "$@"
	[ "${#packages[@]}" -eq 0 ] || refuse "apt reported success, but the files of these Debian packages are still missing: ${packages[*]}"
fi

for row in "${conda[@]}"; do
	read -r names dir <<<"$row"
	if ! installed micromamba; then
		echo "NOT installed, because this host has no micromamba: ${names//,/ }. The tests that need them are skipped." >&2
		continue
	fi
	echo "installing from conda-forge: ${names//,/ }"
	# shellcheck disable=SC2086 # a list of packages
	output=$(micromamba create -y -p "$bin/$dir" -c conda-forge ${names//,/ } 2>&1) ||
		refuse "$output" "Cannot install these packages of conda-forge; micromamba's error is above: ${names//,/ }"
done

# Scripts come last, because micromamba refuses a directory that one of them has created.
for row in "${scripts[@]}"; do
	read -r script dir <<<"$row"
	"$tools/$script" "$bin/$dir" >/dev/null || refuse "Cannot install ${script%.sh}; the error of tools/$script is above."
done
