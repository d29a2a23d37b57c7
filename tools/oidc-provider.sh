#!/bin/bash
# Installs oidc-provider, the OpenID Connect provider that the tests of single sign-on run, into DIR.
set -euo pipefail
dir=${1:?usage: oidc-provider.sh DIR}
source=$(dirname "$0")/oidc-provider
mkdir -p "$dir"
if ! cmp -s "$source/package-lock.json" "$dir/installed.json"; then
	cp "$source"/package*.json "$dir/"
	npm ci --prefix "$dir" --ignore-scripts --no-audit --no-fund
	cp "$source/package-lock.json" "$dir/installed.json"
fi
cp "$source/server.mjs" "$dir/"
