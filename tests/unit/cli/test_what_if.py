"""Tests for ``hasys doctor what-if`` and ``--dry-run``, which describe what would happen and change nothing."""

import json

import pytest

from hasys.api.schema.kinds import Ref
from hasys.config import Member
from hasys.model.errors import NoMajority
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST, group_manifest, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import english, starts_with_message


@pytest.fixture(autouse=True)
def web(simulated: SimulatedCluster) -> None:
    """Run the group web on n1."""
    simulated.apply(WEB_MANIFEST)


@pytest.fixture
def gated(simulated: SimulatedCluster) -> SimulatedCluster:
    """Add the node n3 to the group. A precondition keeps the group from it. The last failover took 900 ms."""
    for reason, milliseconds in (("FailoverStarted", 600), ("GroupRunning", 300)):
        event = pb.Event(reason=reason, regarding={"kind": "Group", "name": "web"}, epoch=1)
        event.duration.FromMilliseconds(milliseconds)
        simulated.put(event)
    simulated.add_member(Member("n3", "Voter", ("192.0.2.3",)))
    simulated.apply(
        manifest_of(
            "Group",
            "web",
            "nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}, {name: n3}], failover: {gates: [replica]}",
        ),
        manifest_of("Monitor", "replica", "tcp: {port: 80}, on: All", "web"),
    )
    with simulated.nodes.editing(Ref("Monitor", "web", "replica")) as status:
        for node in ("n1", "n2"):
            status.nodes[node].MergeFrom(mpb.MonitorResult(state="Ok", observed_generation=1))
        status.nodes["n3"].MergeFrom(
            mpb.MonitorResult(state="Failed", message="87 is less than 95", observed_generation=1)
        )
    simulated.sleep(1)
    return simulated


def test_what_if_simulates_loss_of_each_node(hasys: Run, gated: SimulatedCluster) -> None:
    def reason(cause: str) -> str:
        return f"{gate}; " + english("cli_what_if.not_redundant", cause=cause)

    gated.add_member(Member("spare", "Observer", ("192.0.2.6",)))
    gate, result = "n3: precondition replica: 87 is less than 95", hasys("doctor", "what-if")
    assert result.exit_code == 0, result.output
    assert result.stdout.splitlines() == [
        "LOST   GROUP  NOW  THEN  EXPECTED  AT MOST  REASON",
        "n1     web    n1   n2    900ms     1.155s   " + reason(f"n1: Lost, no keep-alive; {gate}"),
        "n2     web    n1   n1    -         -        " + reason(f"n2: Lost, no keep-alive; {gate}"),
        "n3     web    n1   n1    -         -        " + reason("quorum would be lost without n1: n3 unreachable"),
        "spare  -      -    -     -         -        " + english("cli_what_if.no_change"),
        "w      web    n1   n1    -         -        " + reason("quorum would be lost without n1: w unreachable"),
    ]


def test_json_contains_every_field_of_forecast(hasys: Run, gated: SimulatedCluster) -> None:
    (forecast,) = json.loads(hasys("doctor", "what-if", "node/n1", "-o", "json").stdout)
    assert forecast["lost"] == "n1"
    preconditions = {"n3": "precondition replica: 87 is less than 95"}
    alone = f"n1: Lost, no keep-alive; n3: {preconditions['n3']}"
    assert forecast["groups"] == [
        {"name": "web", "node": "n1", "target": "n2", "reason": "", "alone": alone,
         "obstacles": preconditions, "gates": preconditions, "expected": "900ms", "longest": "1.155s"},
    ]  # fmt: skip


def test_what_if_simulates_loss_of_one_interface(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.status_builder.metrics.put("n1", mpb.NodeFigures(addresses={"192.0.2.1": "eth0"}))
    assert "\nn1 eth0  web    n1   n2 " in hasys("doctor", "what-if", "n1", "--interface", "eth0").stdout
    assert simulated.sent(api.WhatIfRequest)[0].unplugged == api.NodeInterface(node="n1", interface="eth0")
    assert hasys("doctor", "what-if", "--interface", "eth0").exit_code == 2


@pytest.mark.parametrize(
    ("command", "now", "then"),
    [
        ("switchover web", "n1", "n2"),
        ("failover web --force --to n2", "n1", "n2"),
        ("resolve web --node n2 --role active", "n1", "n2"),
        ("fence-confirm n1", "-", "n2"),
        ("maintenance on --failover-only web", "n1", "n1"),
        ("retry web", "n1", "n1"),
        ("maintenance on --evacuate n1", "n1", "n2"),
    ],
)
def test_dry_run_creates_no_operation_and_needs_no_confirmation(
    hasys: Run, simulated: SimulatedCluster, command: str, now: str, then: str
) -> None:
    if command.startswith("fence-confirm"):
        simulated.nodes.cut_power("n1", boots=False)
    result = hasys(*command.split(), "--dry-run")
    assert result.exit_code == 0, result.output
    assert starts_with_message(result.stdout, "cli_operation.dry_run")
    assert result.stdout.splitlines()[-1].split()[:3] == ["web", now, then]
    assert (len(simulated.sent(api.WhatIfRequest)), simulated.operations()) == (1, [])


def test_dry_run_shows_warning_of_database_that_would_move(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.apply(
        manifest_of("PostgreSQL", "db", "cluster: 15/main", "web"),
        group_manifest("other"),
        manifest_of("PostgreSQL", "stays", "cluster: 15/other", "other"),
    )
    simulated.nodes.hang()
    for group, name, message in (("web", "db", "a move loses slots"), ("other", "stays", "not concerned")):
        with simulated.nodes.editing(Ref("PostgreSQL", group, name)) as status:
            status.message = message
    assert hasys("switchover", "web", "--dry-run").stdout.endswith("\ndb: a move loses slots\n")


def test_dry_run_of_refused_operation_exits_with_1_and_reason(hasys: Run, simulated: SimulatedCluster) -> None:
    result = hasys("switchover", "web", "--to", "n1", "--dry-run")
    assert result.exit_code == 1
    assert (
        result.stderr
        == "hasys: "
        + english("cli_operation.refused", operation="switchover of web to n1", reason="web is already on n1")
        + "\n"
    )
    assert simulated.sent(api.WhatIfRequest)[0].operation == pb.OperationSpec(
        type=pb.OperationSpec.Switchover, group="web", node="n1"
    )


def test_dry_run_without_quorum_never_starts_override(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.fail_requests(NoMajority("no majority: n2 is alone"))
    result = hasys("failover", "web", "--force", "--to", "n2", "--yes", "--dry-run")
    assert result.exit_code == 1
    assert result.stderr.startswith(
        "hasys: "
        + english("cli_operation.no_majority", en_phrase="no majority: ", operation="failover of web to n2", error="")
    )
