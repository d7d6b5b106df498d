"""Check that the files and socket messages of the directory worker, as commit 72836f7e wrote them, can still be read.

These formats contain the names of Python classes and fields, and readers ignore unknown fields. A rename would
therefore lose data silently. The golden files in ``tests/data/directories`` set every field. Never regenerate them: add
a line for a new message or field.
"""

import gzip
import json
import os
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from hasys.directories import control_protocol
from hasys.directories.paths import control_socket_path, handoff_socket_path
from hasys.directories.storage import incarnation, local_replica
from hasys.directories.storage.metadata_file import MetadataFile
from hasys.features.drills.sandbox import agent_messages
from hasys.model.in_sync_set import ReplicaMetadata
from hasys.util import dataclass_json
from tests import ROOT

GOLDEN = ROOT / "tests/data" / "directories"
FORMATS = {
    "to-worker": control_protocol.ToWorker,
    "to-agent": control_protocol.ToAgent,
    "notes": ReplicaMetadata,
    "known": local_replica.ReplicaMarker,
    "at-site": local_replica.ReplicaLag,
    "life": incarnation._IncarnationState,
    "drill": agent_messages.DrillMessage,
}


def restrict(value: Any, template: Any) -> Any:
    """Drop the fields that the template does not have, because later versions may add fields."""
    if isinstance(value, dict) and isinstance(template, dict):
        return {key: restrict(value[key], inner) for key, inner in template.items() if key in value}
    if isinstance(value, list) and isinstance(template, list) and len(value) == len(template):
        return [restrict(*pair) for pair in zip(value, template, strict=True)]
    return value


def assert_encodes_to(value: object, line: bytes) -> None:
    """Assert that the encoded value has every field of the golden line, so that the old version can read it too."""
    golden = json.loads(line)
    assert restrict(json.loads(dataclass_json.encode(value)), golden) == golden


@pytest.mark.parametrize("name", FORMATS)
def test_every_golden_message_is_read_without_loss(name: str) -> None:
    lines = (GOLDEN / f"{name}.jsonl").read_bytes().splitlines()
    assert lines
    for line in lines:
        assert_encodes_to(dataclass_json.decode(FORMATS[name], line), line)


def test_every_golden_role_still_exists() -> None:
    messages = map(json.loads, (GOLDEN / "to-agent.jsonl").read_bytes().splitlines())
    assert {message["role"] for message in messages if message["is"] == "State"} <= set(control_protocol.Role)


def test_golden_metadata_file_yields_newer_of_its_two_slots(tmp_path: Path) -> None:
    (tmp_path / "notes").write_bytes(gzip.decompress((GOLDEN / "notes.gz").read_bytes()))
    directory = os.open(tmp_path, os.O_RDONLY)
    try:
        file = MetadataFile(directory, Mock())
        file.close()
    finally:
        os.close(directory)
    assert file.initialized
    assert_encodes_to(file.metadata, (GOLDEN / "notes.jsonl").read_bytes())


def test_socket_paths_and_greeting_are_unchanged() -> None:
    assert control_socket_path(Path("/run"), "shop") == Path("/run/directories/shop.sock")
    assert handoff_socket_path(Path("/run"), "shop") == Path("/run/directories/shop.door")
    assert control_protocol.greeting("shop") == b"hasys directories 1 shop\n"
