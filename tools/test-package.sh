#!/bin/bash
# Runs packaging/package.sh for a test, with this host's runc instead of a static build: test-package.sh ARCH BIN OUT FORMAT…
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
runc=$(PATH=$PATH:/usr/sbin command -v runc) || { echo "test-package.sh: runc is missing: install it" >&2 && exit 1; }
cp "$runc" "$work/runc"
touch "$work/runc.copyright"
RUNC=$work/runc "$(dirname "$0")/../packaging/package.sh" "$@"
