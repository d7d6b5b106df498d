"""Tests for the filters of ``hasys events`` and for parsing time arguments."""

import json
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Any

import pytest
from google.protobuf.message import Message

from hasys.api.schema.internal_commands import AUDITED_STEPS
from hasys.api.schema.node_steps import (
    backup_steps,
    job_steps,
    kit_steps,
    postgresql_steps,
    restore_steps,
    schedule_steps,
    settings_steps,
    volume_steps,
)
from hasys.api.schema.node_steps.base import StepCall
from hasys.cli.output.audited_steps import DESCRIPTIONS, describe_operation
from hasys.cli.time_arguments import parse_time_argument
from hasys.model.data_restore import Marker, Source
from hasys.model.postgresql_restore import RecoveryTarget
from hasys.util.i18n import korean_catalog
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, has_message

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
def cluster_with_events(store: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster with the events e1, e2 and e3."""
    for number, (kind, node) in enumerate([("Normal", "n1"), ("Warning", "n1"), ("Warning", "n2")], 1):
        event = pb.Event(type=kind, reason="X", message=f"cable {number}", node=node)
        event.time.FromJsonString(f"2026-01-0{number}T00:00:00Z")
        store.put(event)
    return store


@pytest.fixture(params=["current server", "older server"])
def any_server(request: pytest.FixtureRequest, store: SimulatedCluster) -> None:
    """Run the test also with a server that ignores the event filter, which the client must then apply."""

    def drop_filter(sent: Message) -> None:
        if isinstance(sent, api.ListRequest):
            sent.ClearField("events")

    if request.param == "older server":
        store.before_request = drop_filter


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
@pytest.mark.usefixtures("any_server")
def test_events_are_filtered_by_options(
    hasys: Run, cluster_with_events: SimulatedCluster, args: list[str], expected: list[str]
) -> None:
    rows = json.loads(hasys("events", "-o", "json", *args).stdout)
    assert [row["name"] for row in rows] == expected


def test_invalid_time_option_is_refused_with_format_hint(hasys: Run, cluster_with_events: SimulatedCluster) -> None:
    result = hasys("events", "--since", "yesterday")
    assert result.exit_code == 2
    assert has_message(result.stderr, "cli.time_formats")


@pytest.mark.parametrize(("severity", "expected"), [("warning", ["e2", "e3", "e4"]), ("critical", ["e4"])])
@pytest.mark.usefixtures("any_server")
def test_warning_filter_includes_critical_events(
    hasys: Run, cluster_with_events: SimulatedCluster, severity: str, expected: list[str]
) -> None:
    event = pb.Event(type="Critical", reason="X", message="fire", node="n1")
    event.time.FromJsonString("2026-01-04T00:00:00Z")
    cluster_with_events.put(event)
    assert [row["name"] for row in json.loads(hasys("events", "-o", "json", "--type", severity).stdout)] == expected


@pytest.mark.parametrize(
    ("args", "shows_requests"), [([], False), (["--limit", "1"], False), (["--all"], True), (["-o", "json"], True)]
)
@pytest.mark.usefixtures("any_server")
def test_internal_requests_of_commands_are_listed_only_on_request(
    hasys: Run, cluster_with_events: SimulatedCluster, args: list[str], shows_requests: bool
) -> None:
    event = pb.Event(type="Normal", reason="OperationSucceeded", message="agent-request", internal=True)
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
    hasys: Run, cluster_with_events: SimulatedCluster, command: str, is_step: bool, is_listed: bool
) -> None:
    spec = pb.OperationSpec(type=pb.OperationSpec.Run, command=command.split(), internal=is_step, actor="kim")
    cluster_with_events.put(pb.Operation(metadata={"name": "run-1"}, spec=spec))
    assert ("kim" in hasys("events", "--history").output) == is_listed
    assert "run-1" in hasys("events", "--history", "-o", "json").output


def put_step(store: SimulatedCluster, command: Sequence[str], **status: Any) -> None:
    spec = pb.OperationSpec(type=pb.OperationSpec.Run, node="n1", command=command, internal=True, actor="kim")
    spec.timeout.seconds = 60
    status.setdefault("message", f"{' '.join(command)} on n1: done")
    store.put(pb.Operation(metadata={"name": "run-1"}, spec=spec, status=pb.OperationStatus(**status)))


AUDITED_CALLS = [
    postgresql_steps.change_settings("db", "main", {"work_mem": "1GB"}, node_only=False),
    postgresql_steps.repair_settings("db", "main", {"work_mem": None}, node_only=True),
    postgresql_steps.reload("db", "main"),
    postgresql_steps.restart("db", "main", wait_for_limits=True),
    postgresql_steps.backup_run("db", "main", "full"),
    postgresql_steps.restore_commit("db", "main", RecoveryTarget()),
    restore_steps.arm("web", Marker("m1", "n1", Source())),
    restore_steps.restore_files("web", "b1", ("/srv/a",), ""),
    backup_steps.back_up("web"),
    backup_steps.check_repository("web"),
    job_steps.start(job_steps.NO_JOB, ["apt", "upgrade"]),
    job_steps.cancel(job_steps.NO_JOB),
    kit_steps.repair("web", "b1", [], dry_run=True),
    schedule_steps.repeat("web", "nightly", dry_run=False),
    settings_steps.change(["lastResort=none"]),
    volume_steps.discard("r0"),
    volume_steps.renew("r0", "/dev/drbd0"),
    volume_steps.grow("r0", "/dev/drbd0"),
    volume_steps.unmake("data", "n1", erase=False),
]


def test_every_audited_step_is_described() -> None:
    assert {call.step for call in AUDITED_CALLS} == DESCRIPTIONS.keys()
    assert set(AUDITED_STEPS) <= {" ".join(step.prefix[1:]) for step in DESCRIPTIONS}


@pytest.mark.parametrize("call", AUDITED_CALLS, ids=lambda call: call.step.declaration.__name__)
def test_audited_step_is_described_without_its_command(call: StepCall[Any]) -> None:
    message = describe_operation(pb.Operation(spec={"command": call.command}))
    assert message
    assert "hasys" not in message
    assert korean_catalog().translate(message) != message


@pytest.mark.parametrize(
    ("status", "cause"),
    [
        ({"state": "Succeeded", "run": {"outcome": "done"}}, ""),
        ({"state": "Failed", "run": {"outcome": "invalid value"}}, ": invalid value"),
        ({"state": "Failed", "duration": {"seconds": 90}}, ": no result was reported"),
        ({"state": "Failed", "message": "n1 is not available"}, ": n1 is not available"),
    ],
)
def test_history_quotes_the_command_of_a_step_only_in_json(
    hasys: Run, cluster_with_events: SimulatedCluster, status: dict[str, Any], cause: str
) -> None:
    put_step(cluster_with_events, AUDITED_CALLS[0].command, **status)
    (row,) = (line for line in hasys("events", "--history").stdout.splitlines() if "kim" in line)
    assert row.endswith(english("step.database_settings", name="db/main", words="work_mem=1GB") + cause)
    assert "agent-request" not in row
    (entry,) = (row for row in json.loads(hasys("events", "--history", "-o", "json").stdout) if row["operation"])
    assert entry["message"] == status.get("message", f"{' '.join(AUDITED_CALLS[0].command)} on n1: done")


def test_history_hides_a_step_with_the_arguments_of_another_version(
    hasys: Run, cluster_with_events: SimulatedCluster
) -> None:
    put_step(cluster_with_events, [*postgresql_steps.reload("db", "main").command, "--later"])
    output = hasys("events", "--history").stdout
    assert (has_message(output, "step.unknown"), "agent-request" in output) == (True, False)
