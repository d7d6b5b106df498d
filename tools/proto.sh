#!/bin/sh
# Generates hasys/v1, hasys/manager/v1 and hasys/store/etcd/v3 from proto/. With --check, it generates into a temporary
# directory and fails if the files in the repository differ.
set -eu
bin=${VENV:-.venv}/bin
generate() {  # $1: the directory that contains the package root
    "$bin/python" -m grpc_tools.protoc -Iproto --plugin=protoc-gen-mypy="$bin/protoc-gen-mypy" \
        --plugin=protoc-gen-mypy_grpc="$bin/protoc-gen-mypy_grpc" \
        --python_out="$1" --mypy_out=quiet:"$1" proto/hasys/v1/*.proto proto/hasys/manager/v1/*.proto \
        proto/hasys/store/etcd/v3/*.proto
    "$bin/python" -m grpc_tools.protoc -Iproto --plugin=protoc-gen-mypy_grpc="$bin/protoc-gen-mypy_grpc" \
        --grpc_python_out="$1" --mypy_grpc_out=quiet:"$1" proto/hasys/v1/api.proto
}
if [ "${1:-}" = --check ]; then
    out=$(mktemp -d); trap 'rm -rf "$out"' EXIT
    generate "$out"
    for made in hasys/v1 hasys/manager/v1 hasys/store/etcd/v3; do
        touch "$out/$made/__init__.py"
        diff -r -q -x __pycache__ "$out/$made" $made || { echo "$made is stale: run 'make proto'" >&2; exit 1; }
    done
else
    generate .
fi
