"""Test which repairs the console menu offers."""

from __future__ import annotations

from typing import Any

import pytest

from hasys.cli.menu.repairs import NodeAction, Situation, find_repairs
from hasys.v1 import api_pb2 as api
from tests.proofs import proves

pytestmark = proves("A21")

FORCE = ("failover", "web", "--force", "--to", "n2")
REPLACE = (NodeAction.REPLACE_PEER, True)


def status_with(*, quorum: bool = True, policy: str = "", n1: str = "Ready", **group: Any) -> api.StatusResponse:
    fields = {"name": "web", "phase": "Running", "active": "n2", "nodes": {"n1": "", "n2": ""}, **group}
    return api.StatusResponse(
        cluster=api.ClusterView(quorum=quorum, policy=policy),
        nodes=[api.NodeView(name="n1", state=n1), api.NodeView(name="n2", state="Ready")],
        groups=[api.GroupView(**fields)],
    )


def offered(status: api.StatusResponse | None, **situation: Any) -> list[tuple[object, bool]]:
    """Return each action that the menu on n2 offers, and whether it needs a typed confirmation."""
    repairs = find_repairs(Situation(status, node="n2", peers=("n1",), **situation))
    assert all(repair.subject for repair in repairs if repair.warning)
    return [(repair.action, bool(repair.warning)) for repair in repairs]


def test_healthy_cluster_needs_no_repair() -> None:
    assert offered(status_with()) == []


@pytest.mark.parametrize(
    ("state", "command"),
    [
        ({"phase": "Failed"}, ("retry", "web")),
        ({"phase": "Degraded", "resources": [{"state": "Failed"}]}, ("retry", "web")),
        ({"phase": "Stopped", "stopped": True}, ("start", "web")),
        ({"paused": True}, ("resume", "web")),
        ({"n1": "Drained"}, ("undrain", "n1")),
    ],
)
def test_harmless_repair_needs_no_confirmation(state: dict[str, Any], command: tuple[str, ...]) -> None:
    assert offered(status_with(**state)) == [(command, False)]


@pytest.mark.parametrize(
    "replicas",
    [{"copies": [{"node": "n1", "state": "Behind"}]}, {"database": {"replicas": [{"node": "n1", "state": "Broken"}]}}],
)
def test_replica_is_rebuilt_only_on_a_reachable_node_from_a_running_group(replicas: dict[str, Any]) -> None:
    resources = [{"name": "data", **replicas}]
    rebuild = ("replica", "rebuild", "web", "n1", "--resource", "data", "--yes")
    assert offered(status_with(resources=resources), quarantined=1) == [
        (("quarantine", "list"), False),
        (rebuild, True),
    ]
    assert offered(status_with(resources=resources, n1="Lost")) == []
    assert offered(status_with(resources=resources, active="n1")) == []
    assert offered(status_with(resources=resources, phase="Blocked")) == []


def test_blocked_group_is_started_only_with_a_typed_confirmation() -> None:
    status = status_with(phase="Blocked", n1="Lost")
    fence = (("fence-confirm", "n1", "--yes"), True)
    assert offered(status) == [fence]
    assert offered(status, outdated={"web": ["n2"]}) == [((*FORCE, "--accept-loss"), True), fence]


def test_lone_node_is_offered_a_takeover_unless_it_has_the_group() -> None:
    def alone(**group: Any) -> api.StatusResponse:
        return status_with(quorum=False, policy="safe", **{"phase": "Blocked", "active": "", **group})

    assert offered(alone()) == [(FORCE, True), REPLACE]
    assert offered(alone(), outdated={"web": ["n2"]}) == [((*FORCE, "--accept-loss"), True), REPLACE]
    assert offered(alone(held_by="n2")) == offered(alone(stopped=True)) == [REPLACE]
    assert offered(alone(active="n2", phase="Failed")) == [(NodeAction.RESTART_AGENT, False), REPLACE]


@pytest.mark.parametrize("status", [None, status_with(quorum=False, policy="safe", phase="Blocked", active="")])
def test_stopped_node_is_started_before_its_peer_is_blamed(status: api.StatusResponse | None) -> None:
    assert offered(status, stopped_roles=("store",)) == [(NodeAction.START, False)]
