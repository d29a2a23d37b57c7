#!/bin/bash
# Installs SeaweedFS, the S3 server of TestBackupsToS3, into DIR. It comes from conda-forge via micromamba; without it, that test is skipped.
set -euo pipefail
dir=${1:?usage: seaweedfs.sh DIR}
if [ -x "$dir/bin/weed" ]; then exit 0; fi
command -v micromamba >/dev/null || { echo "no micromamba: the test with S3 is skipped"; exit 0; }
micromamba create -y -q -p "$dir" -c conda-forge seaweedfs >/dev/null || echo "conda-forge cannot be reached: the test with S3 is skipped"
