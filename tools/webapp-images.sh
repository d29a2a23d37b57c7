#!/bin/bash
# Gives the daemon at DOCKER_HOST what stands in for the images of examples/webapp, all from the packages of Debian.
# python:3.11-slim is the shop's Python with the libraries of PostgreSQL, pip, and the example's requirements.
set -euo pipefail
images=$("$(dirname "$0")/shop-images.sh")
docker load --quiet --input "$images/images.tar"
# shellcheck source=/dev/null
. "$images/images.env"
context=$(mktemp -d)
trap 'rm -r "$context"' EXIT
cd "$context"
mkdir packages
for name in pip flask gunicorn psycopg2 werkzeug jinja2 markupsafe itsdangerous click pkg_resources setuptools; do
	find /usr/lib/python3/dist-packages -maxdepth 1 \( -iname "$name" -o -iname "$name-*" \) -exec cp -rL {} packages \;
done
mv packages/psycopg2-*.egg-info packages/psycopg2_binary.egg-info
sed -i 's/^Name: .*/Name: psycopg2-binary/' packages/psycopg2_binary.egg-info/PKG-INFO
cp -r /usr/lib/python3.11/distutils .
cat >Dockerfile <<END
FROM $POSTGRES_IMAGE AS libraries
USER root
RUN rm /usr/lib/*/libicu*
FROM $PYTHON_IMAGE
COPY --from=libraries /lib/x86_64-linux-gnu /lib/x86_64-linux-gnu
COPY --from=libraries /usr/lib/x86_64-linux-gnu /usr/lib/x86_64-linux-gnu
COPY packages /usr/lib/python3/dist-packages
COPY distutils /usr/lib/python3.11/distutils
RUN rm /usr/lib/python3.11/EXTERNALLY-MANAGED && python3 -m compileall -q /usr/lib/python3.11
END
DOCKER_BUILDKIT=0 docker build --quiet --tag python:3.11-slim .
docker tag "$POSTGRES_IMAGE" postgres:15
