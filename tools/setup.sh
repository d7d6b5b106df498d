#!/bin/sh
# Creates $VENV from requirements.lock, after installing the missing Debian packages in $APT. A user other than root
# may have a Python and a compiler from elsewhere, so missing packages alone are no error.
set -eu
# shellcheck disable=SC2086
[ -z "${APT:-}" ] || sh tools/debian.sh --if-root $APT
read -r version <.python-version
# The environment may be missing, have another version, or have lost its Python in a system upgrade.
if [ "$("$VENV/bin/python" -c 'import sys; print("%d.%d" % sys.version_info[:2])' 2>/dev/null)" != "$version" ]; then
    python=$(sh tools/python.sh)
    # A version manager's link may be in a home directory, which the other users of the tests cannot enter.
    python=$("$python" -c 'import os, sys; print(os.path.realpath(sys.executable))')
    [ ! -e "$VENV/pyvenv.cfg" ] || clear=--clear
    "$python" -m venv ${clear:-} "$VENV"
fi
pip() { "$VENV/bin/python" -m pip install -qq --disable-pip-version-check --no-deps --no-build-isolation "$@"; }
# Two packages have no wheel. Build them with the locked setuptools instead of the newest release.
builder=$(mktemp); trap 'rm -f "$builder"' EXIT
sed -n '/^setuptools==/,/[^\\]$/p' requirements.lock >"$builder"
pip --require-hashes -r "$builder"
pip --require-hashes -r requirements.lock
pip -e .
broken=$("$VENV/bin/python" -m pip check --disable-pip-version-check) || { echo "setup: $broken" >&2; exit 1; }
