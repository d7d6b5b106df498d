#!/bin/sh
# Provides the Python of the packages to the test guests that cannot use the host's. This needs root.
set -eu
cd "$(dirname "$0")/.."
python=$(sh tools/python.sh --packaged)
prefix=${python%/bin/*}
umask 022
ln -sfn "$prefix" /opt/hasys-tests/python/guest
# Guests use the libraries of the checkout, except those whose build for this host needs a newer glibc.
[ -d "$prefix/portable" ] || "${VENV:-.venv}/bin/python" -m pip install -q --root-user-action ignore --no-deps \
    --only-binary :all: --platform "manylinux_2_28_$(uname -m)" --target "$prefix/portable" cryptography
