#!/bin/sh
# Creates $VENV with the lowest or the newest versions that pyproject.toml allows. $1 is "lowest" or "newest".
set -eu
cd "$(dirname "$0")/.."
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
python=$(sh tools/python.sh)
"$python" -m venv "$VENV" && "$python" -m venv "$work/v" && "$work/v/bin/pip" install -q --disable-pip-version-check uv
uv() { "$work/v/bin/uv" pip "$@" --quiet --python "$VENV/bin/python"; }
case $1 in
lowest)  # Runtime dependencies only. The test tools keep their versions from requirements.lock.
    uv compile pyproject.toml --all-extras --resolution lowest-direct --no-header --no-annotate -o "$work/all"
    builder=$(sed -n 's/^requires = \["setuptools>=\(.*\)"\]$/setuptools==\1/p' pyproject.toml)
    sed -n 's/ .*//; /^setuptools/d; /^[a-z].*==/p' requirements.lock | while read -r pinned; do
        grep -q "^${pinned%%==*}==" "$work/all" || echo "$pinned"
    done >"$work/tools"
    uv install -r "$work/all" -c "$work/tools" \
        aiosmtpd babel blockbuster grpcio-tools hypothesis oidc-provider-mock playwright pytest pytest-timeout \
        pytest-xdist toxiproxy-python trio "$builder";;
newest)  # Includes the test tools.
    uv compile pyproject.toml --all-extras --group dev --no-header --no-annotate -o "$work/all"
    uv install -r "$work/all";;
esac
uv install --no-deps --no-build-isolation -e .
"$VENV/bin/pip" check --disable-pip-version-check
"$VENV/bin/pip" list --disable-pip-version-check
