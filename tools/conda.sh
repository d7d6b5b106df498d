#!/bin/sh
# Usage: conda.sh LOCK PREFIX [--machine MACHINE] [--final-prefix DIRECTORY]
# Runs tools/conda.py with the system's Python, in a temporary environment that has conda's client library.
set -eu
tools=$(dirname "$0")
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
python3 -m venv "$work" >&2 || { echo "setup: downloading Python needs python3 with the modules venv and ensurepip" >&2; exit 1; }
"$work/bin/python" -m pip install -qq --disable-pip-version-check --require-hashes -r "$tools/conda-requirements.txt" >&2
"$work/bin/python" -I "$tools/conda.py" "$@"
