#!/bin/sh
# Installs MinIO, the S3 server of the backup tests, from conda-forge. Without micromamba, those tests are skipped.
set -eu
prefix=/opt/hasys-tests/minio
[ ! -x "$prefix/bin/minio" ] || exit 0
if ! command -v micromamba >/dev/null; then
    echo "setup: MinIO for the tests is installed with micromamba, which is missing" >&2
    exit 0
fi
echo "setup: installing MinIO in $prefix"
umask 022
micromamba create -q -y -p "$prefix" -c conda-forge minio-server >/dev/null || { rm -rf "$prefix"; exit 1; }
