"""Tests for ``hasys check``, which prints only the line that a monitoring system expects."""

import re

import pytest

from hasys.api.schema.kinds import Ref
from hasys.model.errors import Unavailable
from hasys.v1 import api_pb2 as api
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST
from tests.support.cli.simulated_cluster import START_TIME, SimulatedCluster
from tests.support.cli.status_output import format_check

PLUGIN_OUTPUT = re.compile(
    r"HASYS (OK|WARNING|CRITICAL|UNKNOWN) - [^|\n]+( \| groups=\d+;;;0;\d+ nodes=\d+;;;0;\d+)?\n"
)


@pytest.fixture
def view(simulated: SimulatedCluster) -> api.StatusResponse:
    """Return the status of a healthy cluster."""
    simulated.apply(WEB_MANIFEST)
    for name in ("n1", "n2"):
        with simulated.nodes.editing(Ref("Node", "", name)) as status:
            status.certificate_ends.FromSeconds(START_TIME + 300 * 86400)
    return simulated.status()


@pytest.mark.usefixtures("view")
def test_healthy_cluster_is_ok(hasys: Run) -> None:
    result = hasys("check")
    assert (result.exit_code, result.stdout) == (
        0,
        "HASYS OK - 1 group running on 3 nodes | groups=1;;;0;1 nodes=3;;;0;3\n",
    )


@pytest.mark.usefixtures("view")
@pytest.mark.parametrize(("lost", "status", "message"), [(["n2"], 1, "n2 is Lost"), (["n2", "n1"], 2, "n1 is Lost")])
def test_exit_status_follows_the_loss_of_servers(
    hasys: Run, simulated: SimulatedCluster, lost: list[str], status: int, message: str
) -> None:
    for name in lost:
        simulated.nodes.cut_power(name, boots=False)
    simulated.sleep(10)
    result = hasys("check")
    assert (result.exit_code, message in result.stdout) == (status, True), result.stdout
    assert PLUGIN_OUTPUT.fullmatch(result.stdout)


@pytest.mark.parametrize(
    ("change", "status", "message"),
    [
        (lambda v: setattr(v.groups[0], "phase", "Failed"), 2, "web is Failed"),
        (lambda v: setattr(v.groups[0], "phase", "Degraded"), 1, "web is Degraded"),
        (lambda v: setattr(v.groups[0], "redundant", False), 1, "web would not survive"),
        (lambda v: setattr(v.groups[0].adoption, "phase", "Reverted"), 1, "web is not managed by hasys"),
        (lambda v: setattr(v.groups[0], "paused", True), 1, "automatic failover is paused"),
        (lambda v: setattr(v.cluster, "quorum", False), 1, "no majority"),
        (lambda v: setattr(v.nodes[1], "state", "Lost"), 1, "n2 is Lost"),
        (lambda v: setattr(v.nodes[1], "message", "unreachable at 10.0.1.2"), 1, "n2: unreachable at 10.0.1.2"),
        (lambda v: v.nodes[0].certificate_ends.FromSeconds(0), 1, "the certificate of n1 expires on 1970-01-01"),
        (
            lambda v: _add_remote_replica(v, age=22 * 86400),
            1,
            "the replica of web on dr1 is 528h old: its node is lost",
        ),
        (lambda v: _add_remote_replica(v, age=300), 0, "OK"),
        (
            lambda v: _add_remote_replica(v, state="Broken"),
            1,
            "the replica of web on dr1 is unusable: its node is lost",
        ),
        (lambda v: v.groups[0].monitors.add(name="page", node="n1", state="Failed", message="a|b\nc"), 1, "a/b c"),
    ],
)
def test_problem_is_reported_in_one_line(view: api.StatusResponse, change: object, status: int, message: str) -> None:
    assert callable(change)
    change(view)
    exit_status, output = format_check(view)
    assert (exit_status, message in output) == (status, True), output
    assert PLUGIN_OUTPUT.fullmatch(output)


def _add_remote_replica(view: api.StatusResponse, state: str = "Following", age: int = 0) -> None:
    """Add a replica at another site. The group already survives a node failure; this replica covers a site failure."""
    replica = view.groups[0].resources.add(name="files").copies.add(node="dr1", state=state, why="its node is lost")
    replica.age.FromSeconds(age)


def test_worst_problem_comes_first_and_stopped_group_is_not_a_problem(view: api.StatusResponse) -> None:
    view.groups.add(name="old", phase="Stopped", stopped=True)
    view.groups[0].phase, view.nodes[1].state = "Blocked", "Lost"
    assert format_check(view)[1].startswith("HASYS CRITICAL - web is Blocked; n2 is Lost |")


def test_unresponsive_cluster_is_critical(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.fail_requests(Unavailable("no leader"))
    result = hasys("check")
    assert (result.exit_code, result.stdout[:17]) == (2, "HASYS CRITICAL - ")
    assert PLUGIN_OUTPUT.fullmatch(result.stdout)


@pytest.mark.usefixtures("view")
@pytest.mark.parametrize("args", [("--group", "nothing"), ("--timeout", "soon"), ("-w", "5")])
def test_usage_error_is_unknown(hasys: Run, args: tuple[str, ...]) -> None:
    result = hasys("check", *args)
    assert (result.exit_code, result.stdout[:16]) == (3, "HASYS UNKNOWN - ")
    assert PLUGIN_OUTPUT.fullmatch(result.stdout)
