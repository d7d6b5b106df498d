#!/bin/sh
# Regenerates requirements.lock. It pins every dependency with hashes, including extras and development tools, and
# contains no index URLs.
set -eu
cd "$(dirname "$0")/.."
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
"$(sh tools/python.sh)" -m venv "$work/v" && "$work/v/bin/pip" install -q uv
"$work/v/bin/uv" pip compile -q pyproject.toml --all-extras --group dev --python-version 3.15 --upgrade --universal --generate-hashes \
    --no-emit-index-url --no-header --no-annotate -o requirements.lock
