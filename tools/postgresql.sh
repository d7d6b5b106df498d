#!/bin/sh
# Installs the given major versions of PostgreSQL for the tests, from conda-forge, unless Debian's package is installed.
# This needs root and micromamba. Without micromamba, nothing is installed, and the tests of those versions are skipped.
set -eu
root=/opt/hasys-tests/postgresql
for version in "$@"; do
    [ ! -x "/usr/lib/postgresql/$version/bin/postgres" ] || continue
    [ ! -x "$root/$version/bin/postgres" ] || continue
    if ! command -v micromamba >/dev/null; then
        echo "setup: micromamba is not installed, so the tests that need PostgreSQL $version are skipped" >&2
        continue
    fi
    echo "setup: installing PostgreSQL $version in $root/$version"
    if ! (umask 022 && micromamba create -q -y -p "$root/$version" -c conda-forge "postgresql=$version" >/dev/null); then
        rm -rf "${root:?}/$version"
        echo "setup: PostgreSQL $version could not be installed, so the tests that need it are skipped" >&2
    fi
done
