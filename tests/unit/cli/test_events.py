"""``hasys events`` with filters, and the times that people write."""

from __future__ import annotations

import json
from datetime import datetime, timedelta

import pytest

from hasys.cli.moments import read
from hasys.v1 import objects_pb2 as pb
from tests.unit.cli.conftest import Run
from tests.unit.cli.fake import FakeCluster

NOW = datetime.fromisoformat("2026-12-24T14:00:00+09:00")


@pytest.mark.parametrize(
    ("text", "ahead", "found"),
    [
        ("06:00", True, "2026-12-25T06:00:00"),
        ("06:00", False, "2026-12-24T06:00:00"),
        ("15:30:10", True, "2026-12-24T15:30:10"),
        ("15:30", False, "2026-12-23T15:30:00"),
        ("2h", True, "2026-12-24T16:00:00"),
        ("1h30m", False, "2026-12-24T12:30:00"),
    ],
)
def test_a_time_of_day_is_the_next_or_the_last_one(
    text: str, ahead: bool, found: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    then = read(text, NOW, ahead=ahead)
    assert then is not None
    assert then.replace(tzinfo=None) == datetime.fromisoformat(found)


def test_a_whole_date_keeps_its_zone() -> None:
    assert read("2026-12-24 06:00+09:00", NOW, ahead=True) == NOW - timedelta(hours=8)


@pytest.mark.parametrize("text", ["25:00", "tomorrow", "", "5", "2026-13-01", "99999999999h"])
def test_what_is_no_time_is_refused(text: str) -> None:
    assert read(text, NOW, ahead=True) is None


@pytest.fixture
def past(cluster: FakeCluster) -> FakeCluster:
    for number, (kind, node) in enumerate([("Normal", "n1"), ("Warning", "n1"), ("Warning", "n2")], 1):
        event = pb.Event(type=kind, reason="X", message=f"cable {number}", node=node)
        event.metadata.name, event.metadata.resource_version = f"e{number}", number
        event.time.FromJsonString(f"2026-01-0{number}T00:00:00Z")
        cluster.put(event)
    return cluster


@pytest.mark.parametrize(
    ("words", "found"),
    [
        (["--type", "warning"], ["e2", "e3"]),
        (["--node", "n1"], ["e1", "e2"]),
        (["--grep", "CABLE 3"], ["e3"]),
        (["--since", "2026-01-02 00:00Z", "--until", "2026-01-03 00:00Z"], ["e2"]),
        (["--after", "e1", "--limit", "1"], ["e2"]),
        (["--type", "Normal", "--type", "Warning", "--limit", "2"], ["e2", "e3"]),
        (["--reason", "Y"], []),
    ],
    ids=str,
)
def test_events_are_found_by_what_is_known_of_them(
    hasys: Run, past: FakeCluster, words: list[str], found: list[str]
) -> None:
    rows = json.loads(hasys("events", "-o", "json", *words).stdout)
    assert [row["name"] for row in rows] == found


def test_a_time_that_is_none_is_refused_with_the_way_to_write_it(hasys: Run, past: FakeCluster) -> None:
    result = hasys("events", "--since", "yesterday")
    assert result.exit_code == 2
    assert "write 06:00, 2h" in result.stderr


@pytest.mark.parametrize(("wanted", "found"), [("warning", ["e2", "e3", "e4"]), ("critical", ["e4"])])
def test_asking_for_warnings_shows_critical_events_too(
    hasys: Run, past: FakeCluster, wanted: str, found: list[str]
) -> None:
    event = pb.Event(type="Critical", reason="X", message="fire", node="n1")
    event.metadata.name, event.metadata.resource_version = "e4", 4
    event.time.FromJsonString("2026-01-04T00:00:00Z")
    past.put(event)
    assert [row["name"] for row in json.loads(hasys("events", "-o", "json", "--type", wanted).stdout)] == found
