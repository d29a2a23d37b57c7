#!/bin/bash
# Lints what differs from a commit, including new files: lint-changed.sh BIN [COMMIT]
#
# The default is the commit at which the branch has left its upstream, or else main. For Go, it lints the packages
# of the changed files, but not those that import them.
set -euo pipefail
bin=$(realpath "$1")
cd "$(dirname "$0")/.."
base=${2:-$(git merge-base HEAD '@{upstream}' 2>/dev/null || git merge-base HEAD main 2>/dev/null || echo HEAD)}
changed=$(git -c core.quotePath=false diff --name-only --no-renames "$base" -- && git ls-files --others --exclude-standard)
echo "linting what has changed since $(git rev-parse --short "$base")"

has() { grep -qE "$1" <<<"$changed"; }

# lint_go MODULE lints the changed packages of the module in a directory.
lint_go() {
	local dir packages=()
	while read -r dir; do
		[ -n "$(compgen -G "$dir/*.go")" ] || continue # it was deleted
		[ "$(go -C "$dir" env GOMOD)" != "$(realpath "$1")/go.mod" ] || packages+=("./$(realpath --relative-to="$1" "$dir")")
	done < <(grep '\.go$' <<<"$changed" | grep -v /testdata/ | xargs -r -d '\n' dirname | sort -u)
	[ ${#packages[@]} -eq 0 ] || (cd "$1" && "$bin/golangci-lint" run "${packages[@]}")
}

status=0 targets=()
if has '^(\.golangci\.yml|tools/golangci-lint/)'; then
	targets+=(lint-go)
else
	for module in . buildkit examples/dns-job; do lint_go "$module" || status=1; done
fi
if has '\.go$|(^|/)go\.(mod|sum)$'; then targets+=(tidy); fi
if has '\.sh$|^packaging/|(^|/)[^./]+$'; then targets+=(lint-shell); fi
if has '\.js$|^tools/eslint'; then targets+=(lint-js); fi
if has '^\.github/'; then targets+=(lint-workflows); fi
[ ${#targets[@]} -eq 0 ] || make --keep-going "${targets[@]}" || status=1
exit "$status"
