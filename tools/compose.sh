#!/bin/sh
# Installs Docker Compose 2, which Debian 12 lacks, from conda-forge for the tests. This needs root and micromamba.
set -eu
prefix=/opt/hasys-tests/compose/2
[ ! -x "$prefix/bin/docker-compose" ] || exit 0
if ! command -v micromamba >/dev/null; then
    echo "setup: Docker Compose 2 for the tests is installed with micromamba, which is missing" >&2
    exit 1
fi
echo "setup: installing Docker Compose 2 in $prefix"
umask 022
micromamba create -q -y -p "$prefix" -c conda-forge docker-compose=2 >/dev/null || { rm -rf "$prefix"; exit 1; }
