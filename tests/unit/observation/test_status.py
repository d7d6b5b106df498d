"""Test what the status says of a node and its groups while there is no leader."""

import time
from typing import Any

import pytest

from hasys.api.schema.service_state import needs_recovery
from hasys.observation.groups import ObservedGroups
from hasys.observation.reader import NodeObservation
from hasys.observation.status import add_observation
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.cli.status_output import format_status
from tests.support.messages import has_message

HELD = {"groups": [{"group": "web", "permitted": True, "planned": [2, 1]}]}
TAKEOVER = {**HELD, "oaths": [{"group": "web", "epoch": 2, "byPolicy": True}]}
GATEWAY = {"standby": ["web"], "sole_owner": [], "armed": [], "peer_heard": False}
WAITING = {**GATEWAY, "awaiting_exclusion": ["web"]}


def event(reason: str, kind: str, name: str, at: int, duration: int = 0) -> pb.Event:
    fields: Any = {
        "regarding": {"kind": kind, "name": name},
        "time": {"seconds": at},
        "duration": {"seconds": duration},
    }
    return pb.Event(reason=reason, node="n1", epoch=2, **fields)


def observe(
    guard: dict[str, Any], phase: str = "", *, is_failed=False, nodes=("n1", "n2"), names=("app",), **resource: Any
) -> api.StatusResponse:
    """Return the status on n1, whose store has no groups, as after a boot. The lost n2 was the Active."""
    member = {"group": "web"}
    assigned = {"phase": phase, "assignment": {"node": "n2", "epoch": 1}}
    agent = store_pb2.Observation(figures={"seen": 5})
    agent.objects.add(
        group={"metadata": {"name": "web"}, "spec": {"nodes": [{"name": name} for name in nodes]}, "status": assigned}
    )
    reported = {"node": "n1", "state": phase, **resource}
    for name in names:
        agent.objects.add(application={"metadata": {**member, "name": name}, "status": reported})
    result = {"n1": {"state": "Failed", "epoch": 2}}
    agent.objects.add(monitor={"metadata": {**member, "name": "check"}, "status": {"nodes": result}})
    agent.events.append(event("NodeLost", "Node", "n2", 102, 2))
    agent.events.extend([event("FailoverStarted", "Group", "web", 106, 6), event("GroupRunning", "Group", "web", 107)])
    defaults = {"groups": [], "tokens": {}, "armed": True, "watchdog": "none", "networks": []}
    guard = {**defaults, "agent": {"connected": True}, **guard}
    serving = {"web": time.monotonic()} if phase == "Running" else {}
    status = api.StatusResponse(cluster={"policy": "gateway"})
    status.nodes.add(name="n1", state="NotReady", message="there is no leader", message_code="NoLeader")
    status.nodes.add(name="n2", state="Lost")
    add_observation(status, NodeObservation("n1", guard, agent, serving, frozenset(["web"] * is_failed)))
    return status


@pytest.mark.parametrize("is_unreserved", [False, True])
def test_survivor_says_why_it_leaves_an_unreserved_disk_alone(is_unreserved: bool) -> None:
    agent, nodes = store_pb2.Observation(), [{"name": "n1"}, {"name": "n2"}]
    agent.objects.add(
        group={"metadata": {"name": "web"}, "spec": {"nodes": nodes}, "status": {"assignment": {"node": "n2"}}}
    )
    agent.objects.add(
        shared_disk={"metadata": {"name": "data", "group": "web"}, "status": {"unreserved_in_guest": is_unreserved}}
    )
    guard: Any = {"groups": [], "tokens": {}, "armed": True, "agent": {"connected": True}}
    view = api.GroupView(name="web", phase="Blocked")
    ObservedGroups(NodeObservation("n1", guard, agent, {}, frozenset()), ()).update(view)
    assert has_message(view.reason, "observation.maybe_paused", node="n2") == is_unreserved


def test_survivor_shows_the_failover_its_monitors_and_its_figures() -> None:
    status = observe(TAKEOVER, "Running")
    (group,), (survivor, peer) = status.groups, status.nodes
    assert (group.phase, group.active, group.held_by, group.reason, group.redundant) == (
        "Running",
        "n1",
        "n1",
        "",
        False,
    )
    assert (dict(group.nodes), group.typed_alone.nodes) == ({"n1": "Active", "n2": "Lost"}, ["n2"])
    assert [(row.node, row.state) for row in (*group.resources, *group.monitors)] == [
        ("n1", "Running"),
        ("n1", "Failed"),
    ]
    assert (group.failover.time.seconds, group.failover.took.seconds, peer.lost_since.seconds) == (100, 7, 100)
    assert (survivor.state, survivor.message, survivor.figures.seen, status.cluster.quorum) == ("Ready", "", 5, False)


@pytest.mark.parametrize(
    ("guard", "local_phase", "phase", "kind"),
    [
        ({"starts_in": {"web": 3.0}, "gateway": GATEWAY}, "", "FailingOver", "StartPending"),
        ({"starts_in": {"web": 0.0}, "tokens": {"web": 1}}, "", "Starting", "StartPending"),
        ({"gateway": GATEWAY}, "", "Blocked", "NotHeld"),
        ({"gateway": {**GATEWAY, "peer_heard": True}, "peer_active": True}, "", "Blocked", "PeerAlive"),
        ({"groups": [{"group": "web", "permitted": False, "frozen": True}]}, "", "Blocked", "Frozen"),
        (TAKEOVER, "Starting", "Starting", ""),
        (HELD, "Stopped", "Stopped", ""),
        (HELD, "Failed", "Failed", ""),
        ({**HELD, "oaths": [{"group": "web", "epoch": 2}]}, "Running", "Degraded", ""),
        ({**HELD, "agent": {"connected": False}}, "Running", "Degraded", "Unmonitored"),
        ({**HELD, "gateway": {**WAITING, "excludes_in": 2.0}}, "Running", "Degraded", "WritesPaused"),
        ({**HELD, "gateway": WAITING}, "Running", "Degraded", "WritesBlocked"),
    ],
)
def test_each_state_has_its_phase_and_advises_only_what_is_needed(guard, local_phase, phase, kind) -> None:
    (group,) = observe(guard, local_phase, is_failed=local_phase == "Failed").groups
    assert (group.phase, group.typed_reason.kind) == (phase, kind)
    assert ("hasys recover" in group.reason, "--force" in group.reason) == (kind == "NotHeld", kind == "WritesBlocked")


@pytest.mark.parametrize(("degraded", "expected"), [(True, ("Degraded", "app: a note")), (False, ("Running", ""))])
def test_degraded_resource_degrades_its_group_as_under_a_leader(degraded: bool, expected: tuple[str, str]) -> None:
    (group,) = observe(TAKEOVER, "Running", degraded=degraded, message="a note").groups
    assert (group.phase, group.reason) == expected


def test_cause_that_several_resources_share_is_stated_once() -> None:
    status = observe(HELD, "Failed", is_failed=True, names=["app", "jobs"], message="too old")
    assert status.groups[0].reason.endswith("; app, jobs: too old")
    output = format_status(status)
    assert (output.count("too old"), output.count("is Failed on n1")) == (1, 3), output  # A monitor has failed too.


def test_no_recovery_is_advised_for_a_group_that_runs_only_on_the_lost_node() -> None:
    status = observe({"gateway": GATEWAY}, nodes=["n2"])
    assert ("hasys recover" in status.groups[0].reason, needs_recovery(status.groups[0], status)) == (False, False)


def test_node_that_is_cut_off_is_not_ready() -> None:
    node = observe({"cut_off": True, "networks": [{"interface": "eth0", "fault": "LINK", "text": "down"}]}).nodes[0]
    assert (node.state, node.message_code, node.message) == ("NotReady", "CutOff", "down")
