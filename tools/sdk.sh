#!/bin/sh
# Builds the clients for Python, Node.js and Go from proto/ into dist/: a wheel, an npm package, and a Go module that
# includes its generated code.
set -eu
cd "$(dirname "$0")/.."
version=$("$VENV/bin/python" -m tools.version --semver)
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
mkdir -p dist
rm -f dist/hasys-client-*.tgz dist/hasys-client-go-*.tar.gz

VENV=$VENV sh tools/proto.sh --check
"$VENV/bin/python" -m tools.packages.client

cd sdk/typescript
npm ci --silent
npm run --silent build
npm test --silent
cd ../..
# The version is set in a staging directory, because a change to package.json would make later builds dirty.
mkdir "$work/npm"
cp -r sdk/typescript/package.json sdk/typescript/dist "$work/npm/"
(dist=$PWD/dist && cd "$work/npm" && npm pkg set version="$version" && npm pack --silent --pack-destination "$dist")

# The Go libraries come from Debian's packages, so no module is downloaded.
export GO111MODULE=off GOPATH="$work:/usr/share/gocode"
go build -o "$work/bin/" google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc
mkdir -p "$work/src/hasys/client"
cp sdk/go/* "$work/src/hasys/client/"
names="api monitors objects rules"
placed=
for name in $names; do
    placed="$placed --go_opt=Mhasys/v1/$name.proto=hasys/client/v1 --go-grpc_opt=Mhasys/v1/$name.proto=hasys/client/v1"
done
# shellcheck disable=SC2086,SC2046
PATH="$work/bin:$PATH" "$VENV/bin/python" -m grpc_tools.protoc -I proto --go_out="$work/src" --go-grpc_out="$work/src" \
    $placed $(printf 'hasys/v1/%s.proto ' $names)
go vet hasys/client
tar -C "$work/src/hasys" -czf "dist/hasys-client-go-$version.tar.gz" client
ls dist/hasys_client-*.whl dist/hasys-client-*.tgz dist/hasys-client-go-"$version".tar.gz
