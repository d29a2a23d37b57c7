#!/bin/bash
# Fails if Skep's programs call code with a known vulnerability: vulncheck.sh GOVULNCHECK
# GOVULNDB names a mirror of the Go vulnerability database. Without a database, the script fails.
set -euo pipefail
govulncheck=$(realpath "${1:?usage: vulncheck.sh GOVULNCHECK}")
db=${GOVULNDB:-https://vuln.go.dev}
cd "$(dirname "$0")/.."
if ! timeout 30 "$govulncheck" -db "$db" -version 2>/dev/null | grep '^DB updated'; then
	echo "vulnerabilities were NOT checked: $db is unreachable; GOVULNDB names a mirror" >&2
	exit 1
fi
status=0
"$govulncheck" -db "$db" ./cmd/... || status=$?
"$govulncheck" -db "$db" -C buildkit ./skep-buildkit || status=$?
"$govulncheck" -db "$db" -C examples/dns-job . || status=$?
exit "$status"
