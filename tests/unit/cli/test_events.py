"""Tests for the filters of ``hasys events`` and for parsing time arguments."""

from __future__ import annotations

import json
from datetime import datetime, timedelta

import pytest

from hasys.cli.time_arguments import parse_time_argument
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fake_cluster import FakeCluster
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message

NOW = datetime.fromisoformat("2026-12-24T14:00:00+09:00")


@pytest.mark.parametrize(
    ("text", "future", "expected"),
    [
        ("06:00", True, "2026-12-25T06:00:00"),
        ("06:00", False, "2026-12-24T06:00:00"),
        ("15:30:10", True, "2026-12-24T15:30:10"),
        ("15:30", False, "2026-12-23T15:30:00"),
        ("2h", True, "2026-12-24T16:00:00"),
        ("1h30m", False, "2026-12-24T12:30:00"),
    ],
)
def test_time_of_day_means_next_or_previous_occurrence(
    text: str, future: bool, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    parsed = parse_time_argument(text, NOW, future=future)
    assert parsed is not None
    assert parsed.replace(tzinfo=None) == datetime.fromisoformat(expected)


def test_full_date_keeps_its_time_zone() -> None:
    assert parse_time_argument("2026-12-24 06:00+09:00", NOW, future=True) == NOW - timedelta(hours=8)


@pytest.mark.parametrize("text", ["25:00", "tomorrow", "", "5", "2026-13-01", "99999999999h"])
def test_invalid_time_is_rejected(text: str) -> None:
    assert parse_time_argument(text, NOW, future=True) is None


@pytest.fixture
def cluster_with_events(cluster: FakeCluster) -> FakeCluster:
    for number, (kind, node) in enumerate([("Normal", "n1"), ("Warning", "n1"), ("Warning", "n2")], 1):
        event = pb.Event(type=kind, reason="X", message=f"cable {number}", node=node)
        event.metadata.name, event.metadata.resource_version = f"e{number}", number
        event.time.FromJsonString(f"2026-01-0{number}T00:00:00Z")
        cluster.put(event)
    return cluster


@pytest.mark.parametrize(
    ("args", "expected"),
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
def test_events_are_filtered_by_options(
    hasys: Run, cluster_with_events: FakeCluster, args: list[str], expected: list[str]
) -> None:
    rows = json.loads(hasys("events", "-o", "json", *args).stdout)
    assert [row["name"] for row in rows] == expected


def test_invalid_time_option_is_refused_with_format_hint(hasys: Run, cluster_with_events: FakeCluster) -> None:
    result = hasys("events", "--since", "yesterday")
    assert result.exit_code == 2
    assert has_message(result.stderr, "cli.time_formats")


@pytest.mark.parametrize(("severity", "expected"), [("warning", ["e2", "e3", "e4"]), ("critical", ["e4"])])
def test_warning_filter_includes_critical_events(
    hasys: Run, cluster_with_events: FakeCluster, severity: str, expected: list[str]
) -> None:
    event = pb.Event(type="Critical", reason="X", message="fire", node="n1")
    event.metadata.name, event.metadata.resource_version = "e4", 4
    event.time.FromJsonString("2026-01-04T00:00:00Z")
    cluster_with_events.put(event)
    assert [row["name"] for row in json.loads(hasys("events", "-o", "json", "--type", severity).stdout)] == expected


@pytest.mark.parametrize(
    ("args", "shows_requests"), [([], False), (["--limit", "1"], False), (["--all"], True), (["-o", "json"], True)]
)
def test_internal_requests_of_commands_are_listed_only_on_request(
    hasys: Run, cluster_with_events: FakeCluster, args: list[str], shows_requests: bool
) -> None:
    event = pb.Event(type="Normal", reason="OperationSucceeded", message="agent-request", internal=True)
    event.metadata.name, event.metadata.resource_version = "e4", 4
    cluster_with_events.put(event)
    output = hasys("events", *args).output
    assert "cable 3" in output
    assert ("agent-request" in output) == shows_requests


@pytest.mark.parametrize(
    ("command", "is_step", "is_listed"),
    [
        ("df -h", False, True),
        ("stat -f /srv", True, False),
        ("hasys postgresql agent-request db main list-settings", True, False),
        ("hasys postgresql agent-request db main change-settings work_mem=1GB", True, True),
    ],
)
def test_history_lists_what_a_person_has_run_but_no_internal_command(
    hasys: Run, cluster_with_events: FakeCluster, command: str, is_step: bool, is_listed: bool
) -> None:
    spec = pb.OperationSpec(type=pb.OperationSpec.Run, command=command.split(), internal=is_step, actor="kim")
    cluster_with_events.put(pb.Operation(metadata={"name": "run-1"}, spec=spec))
    assert ("kim" in hasys("events", "--history").output) == is_listed
    assert "run-1" in hasys("events", "--history", "-o", "json").output
