"""Check that the minimum versions in pyproject.toml match those that the generated code requires.

The generated code rejects older libraries at import time. ``make lowest`` tests everything else with the minimum
versions.
"""

import re
import tomllib

from tests import ROOT


def minimum_version(package: str) -> str:
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    return next(match[1] for line in dependencies if (match := re.match(rf"{package}>=([\d.]+)", line)))


def test_minimum_protobuf_version_matches_generated_code() -> None:
    text = (ROOT / "hasys/v1/objects_pb2.py").read_text()
    version = re.search(r"ValidateProtobufRuntimeVersion\(\s*[\w.]+,\s*(\d+),\s*(\d+),\s*(\d+)", text)
    assert version is not None
    assert minimum_version("protobuf") == ".".join(version.groups())


def test_minimum_grpc_version_matches_generated_code() -> None:
    version = re.search(r"GRPC_GENERATED_VERSION = '([\d.]+)'", (ROOT / "hasys/v1/api_pb2_grpc.py").read_text())
    assert version is not None
    assert minimum_version("grpcio") == version[1]
