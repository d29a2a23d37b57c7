#!/bin/bash
# Builds the manual as a static site with search: site.sh DIR
# MkDocs fails on a link to a missing page. TestLinks checks the links to headings.
set -euo pipefail
out=$(realpath -m "$1")
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The pages link to each other and to the examples by their paths in the repository, so the site keeps those.
mkdir "$work/docs"
git ls-files -z --cached --others --exclude-standard docs examples ':(glob)*.md' 'bench/*.md' e2e/README.md tools/prerequisites.txt .ci/skips.txt LICENSE | xargs -0 cp --parents -t "$work/docs"
mv "$work/docs/.ci" "$work/docs/ci" # MkDocs leaves out hidden directories
sed -i 's|\.ci/skips.txt)|ci/skips.txt)|' "$work"/docs/{CONTRIBUTING.md,e2e/README.md}

# The navigation is that of the index: its headings, and the first link of each list item.
{
	cat mkdocs.yml
	printf 'nav:\n  - Overview: README.md\n  - Index: docs/README.md\n'
	sed -nE 's|^## (.*)|  - "\1":|p; s|^(-\|[0-9]+\.) \[([^]]*)\]\(([^)#]*\.md)\).*|    - "\2": docs/\3|p' docs/README.md | sed 's|docs/\.\./||'
} >"$work/mkdocs.yml"
mkdocs build --strict --config-file "$work/mkdocs.yml" --site-dir "$out" 2>&1 | sed '/not included in the "nav"/d; /^ *- .*\.md$/d'
