#!/bin/bash
# Fetches Debian's Compose 1.29 with its Python modules into DIR, without installing it: in PATH, it would hide the current Compose.
set -euo pipefail
mkdir -p "${1:?usage: compose-1.sh DIR}"
dir=$(cd "$1" && pwd)
if [ -x "$dir/docker-compose" ]; then exit 0; fi
"$(dirname "$0")/debian-package.sh" "$dir" docker-compose python3-{attr,certifi,chardet,charset-normalizer,distro,docker,dockerpty} \
	python3-{docopt,dotenv,idna,jsonschema,packaging,pkg-resources,pyrsistent,requests,six,texttable,urllib3,websocket,yaml}
cat >"$dir/docker-compose" <<'SCRIPT'
#!/bin/sh
dir=$(dirname "$(readlink -f "$0")")
PYTHONPATH=$dir/usr/lib/python3/dist-packages exec /usr/bin/python3 "$dir/usr/bin/docker-compose" "$@"
SCRIPT
chmod +x "$dir/docker-compose"
