"""Tests for output on narrow terminals, such as 80 columns, with the long names of a real factory."""

import io
from collections.abc import Iterator

import pytest
from rich.cells import cell_len
from rich.console import Console

from hasys.cli.commands import status
from hasys.cli.output import printing
from hasys.v1 import api_pb2 as api
from tests.support.cli import degraded_cluster
from tests.support.cli.fixtures import Run
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message

COMMANDS = (
    "status",
    "status -o wide",
    "events",
    "events --history",
    "events --history scada-historian",
    "config get events",
    "config get op",
    "describe group web",
)


@pytest.fixture(autouse=True)
def factory_cluster(store: SimulatedCluster) -> SimulatedCluster:
    degraded_cluster.load_into(store)
    return store


@pytest.fixture(params=[60, 80, 132])
def width(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    """Return the width of the terminal that the commands of the test write to."""
    columns: int = request.param
    terminal = Console(file=io.StringIO(), force_terminal=True, color_system=None, width=columns, highlight=False)
    for module in (printing, status):
        monkeypatch.setattr(module, "stdout_console", lambda: terminal)
    return columns


@pytest.mark.parametrize("command", COMMANDS)
def test_no_line_exceeds_terminal_width_and_no_word_is_split(hasys: Run, command: str, width: int) -> None:
    printed = hasys(*command.split()).stdout
    assert [line for line in printed.splitlines() if cell_len(line) > width] == []
    words_by_command = {
        "status": (
            degraded_cluster.NODE_A,
            degraded_cluster.NODE_B,
            "warehouse-management-database",
            "[fd00:10:77::100]:5432:",
            "backoff",
        )
    }
    words = words_by_command.get(command, (degraded_cluster.NODE_B, "Cannot") if command.endswith("events") else ())
    assert [word for word in words if word not in printed] == []


def test_member_addresses_are_printed_in_copyable_form(hasys: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    response = api.ListMembersResponse()
    response.members.add(name="n1", role="Voter", state="Leader", api_port=7411, addresses=["fd00::1", "192.0.2.11"])

    async def list_members() -> api.ListMembersResponse:
        return response

    monkeypatch.setattr("hasys.cli.commands.member._list_members", list_members)
    assert hasys("node", "list").stdout.splitlines()[1].split()[-1] == "[fd00::1]:7411,192.0.2.11:7411"


def test_piped_output_has_one_line_per_row_and_exact_times(hasys: Run) -> None:
    heading, *rows = hasys("events").stdout.splitlines()
    assert heading.split() == ["TIME", "TYPE", "REASON", "OBJECT", "NODE", "MESSAGE"]
    assert len(rows) == len(degraded_cluster.failover_events())
    assert all(row.startswith("2025-") and row[23] == "Z" for row in rows)


@pytest.mark.parametrize("width", [80], indirect=True)
def test_events_and_history_show_exact_times_on_request(hasys: Run, width: int) -> None:
    for command in (["events"], ["events", "--history"]):
        assert "2025-12-23T10:00:02.787Z" not in hasys(*command).stdout
        assert "2025-12-23T10:00:02.787Z" in hasys(*command, "--exact").stdout


@pytest.mark.parametrize("width", [80], indirect=True)
def test_disabled_automatic_failover_is_shown_on_narrow_terminal(hasys: Run, width: int) -> None:
    assert has_message(hasys("status").stdout, "status_view.failover_paused")
    lines = hasys("status", "-o", "wide").stdout.splitlines()
    index = next(number for number, line in enumerate(lines) if line.startswith("cctv "))
    assert has_message(f"{lines[index]}{lines[index + 1]}", "status_view.failover_paused")
