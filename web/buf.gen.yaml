# Generates the TypeScript types of the API. Run it with `npm run generate`.
version: v2
inputs:
  - directory: ../proto
    paths:
      - ../proto/hasys/manager/v1
      - ../proto/hasys/v1/api.proto
      - ../proto/hasys/v1/monitors.proto
      - ../proto/hasys/v1/objects.proto
      - ../proto/hasys/v1/rules.proto
plugins:
  - local: [node, node_modules/@bufbuild/protoc-gen-es/bin/protoc-gen-es]
    out: src/generated
    opt: [target=ts, import_extension=none]
clean: true
