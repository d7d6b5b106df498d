"""Check that programs which follow the user manual keep working.

The record has the commands and flags under their current names, the protos, the public Python names, the event reasons
and the metrics. An entry may leave it only where users gain, and with an upgrade step in the changelog.
"""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from hasys.api.client import Client
from hasys.cli.main import COMMANDS
from hasys.model.event_catalog import CATALOG
from tests.compatibility.changes import breaking_changes
from tests.compatibility.record import load, record
from tests.compatibility.surface import Properties, current_surface, parameters


def test_nothing_public_was_removed_or_changed_incompatibly() -> None:
    assert breaking_changes(load(), current_surface()) == []


def test_removals_from_real_code_are_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(Client, "list_operations")
    monkeypatch.delitem(COMMANDS, "version")
    monkeypatch.delitem(CATALOG, "NodeLost")
    assert {
        "python hasys.api.client.Client.list_operations: removed",
        "command hasys version: removed",
        "event NodeLost: removed",
    } <= set(breaking_changes(load(), current_surface()))


@pytest.mark.parametrize(
    ("changed", "compatible"),
    [
        (lambda a, b=1, c=2, *, key=0: None, True),
        (lambda a=0, b=1, *, key=0, other=1: None, True),
        (lambda a, b=1, key=0: None, True),
        (lambda a, b=1, *more, key=0, **others: None, True),
        (lambda a, *, key=0: None, False),
        (lambda a, b, *, key=0: None, False),
        (lambda a, c=2, b=1, *, key=0: None, False),
        (lambda renamed, b=1, *, key=0: None, False),
        (lambda a, *, b=1, key=0: None, False),
        (lambda a, b=1: None, False),
        (lambda a, b=1, *, key=0, needed: None, False),
    ],
)
def test_changed_signature_is_compatible_only_if_it_accepts_all_earlier_calls(
    changed: Callable[..., None], compatible: bool
) -> None:
    old = {"f": {"parameters": parameters(lambda a, b=1, *, key=0: None)}}
    assert (breaking_changes(old, {"f": {"parameters": parameters(changed)}}) == []) is compatible


@pytest.mark.parametrize(
    ("wide", "narrow"),
    [
        ({"choices": ["json", "yaml"]}, {"choices": ["json"]}),
        ({}, {"choices": ["json"]}),
        ({"required": []}, {"required": ["--to"]}),
        ({"repeatable": True}, {}),
        ({"labels": ["group", "node"]}, {"labels": ["node"]}),
        ({"bases": ["Exception", "HasysError"]}, {"bases": ["Exception"]}),
        ({"parameters": ["*words"]}, {"parameters": []}),
        ({"parameters": ["**options"]}, {"parameters": []}),
    ],
)
def test_widening_is_compatible_and_narrowing_is_not(wide: Properties, narrow: Properties) -> None:
    assert breaking_changes({"x": narrow}, {"x": wide, "added": {}}) == []
    assert breaking_changes({"x": wide}, {"x": narrow}) != []


@pytest.mark.parametrize("change", [{"number": 2}, {"type": "bytes"}, {"json": "other"}, {"oneof": "kind"}])
def test_any_change_of_protobuf_field_is_incompatible(change: Properties) -> None:
    field = {"number": 1, "type": "string", "json": "name"}
    assert len(breaking_changes({"x": field}, {"x": field | change})) == 1


def test_recording_adds_entries_and_refuses_to_drop_any(tmp_path: Path) -> None:
    path = tmp_path / "surface.json"
    path.write_text(json.dumps({"event Old": {}}))
    assert record({"event Old": {}, "event New": {}}, path) == []
    assert record({"event New": {}, "event Newer": {}}, path) == ["event Old: removed"]
    assert load(path) == {"event Old": {}, "event New": {}}
