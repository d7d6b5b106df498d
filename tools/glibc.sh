#!/bin/sh
# Installs the libraries and headers of glibc 2.28 from conda-forge for the tests. This needs root and micromamba.
set -eu
prefix=/opt/hasys-tests/glibc/2.28
[ ! -d "$prefix/x86_64-conda-linux-gnu/sysroot" ] || exit 0
if ! command -v micromamba >/dev/null; then
    echo "setup: glibc 2.28 for the tests is installed with micromamba, which is missing" >&2
    exit 1
fi
echo "setup: installing glibc 2.28 in $prefix"
umask 022
micromamba create -q -y -p "$prefix" -c conda-forge sysroot_linux-64=2.28 libstdcxx >/dev/null ||
    { rm -rf "$prefix"; exit 1; }
