#!/bin/sh
# Prints the Python with which to set up hasys: $PYTHON, or else an installed one of the version in .python-version, or
# else the one that the packages carry, which it downloads. With --packaged, it always prints the latter.
set -eu
cd "$(dirname "$0")/.."
read -r version <.python-version
is_usable() {  # A launcher may exist without its Python, and a distribution's Python without venv.
    [ "$("$1" -c 'import sys, venv, ensurepip; print("%d.%d" % sys.version_info[:2])' 2>/dev/null)" = "$version" ]
}
if [ "${1:-}" != --packaged ]; then
    for python in "${PYTHON:-python$version}" "${PYTHON:-python3}"; do
        if is_usable "$python"; then echo "$python"; exit 0; fi
    done
    [ -z "${PYTHON:-}" ] || { echo "setup: $PYTHON is not Python $version with the modules venv and ensurepip" >&2; exit 1; }
fi

fail() { echo "setup: $1; name an installed Python $version: make setup PYTHON=/path/to/python$version" >&2; exit 1; }
lock=packaging/python/$(uname -m).lock
[ -f "$lock" ] || fail "there is no Python to download for $(uname -m)"
name=$version-$(sha256sum "$lock" | cut -c 1-12)
# Root's tests run programs as other users, who cannot enter a home directory.
prefix=${HASYS_PYTHONS:-/opt/hasys-tests/python}/$name
[ "$(id -u)" = 0 ] || [ -d "$prefix" ] || prefix=${XDG_CACHE_HOME:-$HOME/.cache}/hasys/python/$name
umask 022
if [ ! -e "$prefix/.complete" ]; then
    mkdir -p "${prefix%/*}"
    exec 9<"${prefix%/*}"; flock 9  # Another checkout may be downloading it.
fi
if [ ! -e "$prefix/.complete" ]; then
    echo "setup: installing Python $version from conda-forge in $prefix" >&2
    rm -rf "$prefix"
    sh tools/conda.sh "$lock" "$prefix" || fail "the download has failed"
    mkdir -p "$prefix/ssl"
    for bundle in /etc/ssl/ca-bundle.pem /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/certs/ca-certificates.crt; do
        [ ! -e "$bundle" ] || ln -sf "$bundle" "$prefix/ssl/cert.pem"  # Its OpenSSL trusts the CAs of the system.
    done
    # Other users and guests cannot write there, and would compile the standard library at every start.
    "$prefix/bin/python$version" -m compileall -q -x '/tests?/' "$prefix/lib/python$version" >&2
    chmod -R a+rX,go-w "$prefix"
    touch "$prefix/.complete"
fi
echo "$prefix/bin/python$version"
