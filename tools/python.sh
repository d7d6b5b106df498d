#!/bin/sh
# Installs Python 3.11 from conda-forge for test guests whose own Python is too old. This needs root and micromamba.
set -eu
prefix=/opt/hasys-tests/python/3.11
[ ! -x "$prefix/bin/python3.11" ] || exit 0
if ! command -v micromamba >/dev/null; then
    echo "setup: Python 3.11 for old guests is installed with micromamba, which is missing" >&2
    exit 1
fi
echo "setup: installing Python 3.11 in $prefix"
umask 022
micromamba create -q -y -p "$prefix" -c conda-forge python=3.11 >/dev/null || { rm -rf "$prefix"; exit 1; }
