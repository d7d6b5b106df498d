#!/bin/sh
# Installs Python 3.11 from conda-forge for test guests whose own Python is too old. This needs root and micromamba.
set -eu
prefix=/opt/hasys-tests/python/3.11
umask 022
if [ ! -x "$prefix/bin/python3.11" ]; then
    if ! command -v micromamba >/dev/null; then
        echo "setup: Python 3.11 for old guests is installed with micromamba, which is missing" >&2
        exit 1
    fi
    echo "setup: installing Python 3.11 in $prefix"
    micromamba create -q -y -p "$prefix" -c conda-forge python=3.11 pip >/dev/null || { rm -rf "$prefix"; exit 1; }
    # Guests mount it read-only, and would otherwise compile the standard library at every start.
    "$prefix/bin/python3.11" -m compileall -q -x '/tests?/' "$prefix/lib/python3.11" >/dev/null || true
fi
# Guests use the libraries of the checkout, except those whose build for this host needs a newer glibc.
[ -d "$prefix/portable" ] || "$prefix/bin/python3.11" -m pip install -q --root-user-action ignore --no-deps \
    --only-binary :all: --platform "manylinux_2_28_$(uname -m)" --target "$prefix/portable" cryptography
