#!/bin/bash
# Installs ESLint, its configuration and axe-core, which the browser tests use, into DIR.
# Debian's ESLint is too old to parse the web UI's scripts.
set -euo pipefail
dir=${1:?usage: eslint.sh DIR}
source=$(dirname "$0")/eslint
mkdir -p "$dir"
if ! cmp -s "$source/package-lock.json" "$dir/installed.json"; then
	cp "$source"/package*.json "$dir/"
	npm ci --prefix "$dir" --ignore-scripts --no-audit --no-fund
	cp "$source/package-lock.json" "$dir/installed.json"
fi
cp "$source/eslint.config.mjs" "$dir/"
