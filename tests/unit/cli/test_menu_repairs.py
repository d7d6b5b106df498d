"""Test which repairs the console menu offers."""

from typing import Any

import pytest

from hasys.cli.menu.repairs import NodeAction, Situation, find_repairs
from hasys.v1 import api_pb2 as api
from tests.proofs import proves

pytestmark = proves("A21")

RECOVER = (("recover", "web"), False)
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
        ({"phase": "Failed"}, ("recover", "web")),
        ({"phase": "Degraded", "resources": [{"state": "Failed"}]}, ("recover", "web")),
        ({"phase": "Stopped", "stopped": True}, ("recover", "web")),
        ({"phase": "Blocked", "n1": "Lost"}, ("recover", "web")),
        ({"paused": True}, ("maintenance", "off", "--failover-only", "web")),
        ({"n1": "Drained"}, ("maintenance", "off", "--evacuate", "n1")),
    ],
)
def test_menu_asks_nothing_if_the_command_is_harmless_or_asks_itself(
    state: dict[str, Any], command: tuple[str, ...]
) -> None:
    assert offered(status_with(**state)) == [(command, False)]


@pytest.mark.parametrize(
    "replicas",
    [{"copies": [{"node": "n1", "state": "Behind"}]}, {"database": {"replicas": [{"node": "n1", "state": "Broken"}]}}],
)
def test_replica_is_rebuilt_only_on_a_reachable_node_from_a_running_group(replicas: dict[str, Any]) -> None:
    resources = [{"name": "data", **replicas}]
    rebuild = ("data", "rebuild", "web", "n1", "--resource", "data", "--yes")
    assert offered(status_with(resources=resources), quarantined=1) == [
        (("data", "quarantine", "list"), False),
        (rebuild, True),
    ]
    assert offered(status_with(resources=resources, n1="Lost")) == []
    assert offered(status_with(resources=resources, active="n1")) == []
    assert offered(status_with(resources=resources, phase="Blocked")) == [RECOVER]


def test_lone_node_is_offered_a_recovery_unless_it_serves_the_group() -> None:
    def alone(**group: Any) -> api.StatusResponse:
        return status_with(quorum=False, policy="safe", **{"phase": "Blocked", "active": "", **group})

    assert offered(alone()) == offered(alone(active="n2", phase="Failed")) == [RECOVER, REPLACE]
    assert offered(alone(held_by="n2")) == [REPLACE]


@pytest.mark.parametrize("status", [None, status_with(quorum=False, policy="safe", phase="Blocked", active="")])
def test_stopped_node_is_started_before_its_peer_is_blamed(status: api.StatusResponse | None) -> None:
    assert offered(status, stopped_roles=("store",)) == [(("recover",), False)]


@pytest.mark.parametrize(("seconds", "is_offered"), [(59, False), (60, True)])
def test_distant_start_does_not_hold_back_the_recovery_of_another_group(seconds: int, is_offered: bool) -> None:
    pending = {"typed_reason": {"kind": "StartPending"}, "starts_in": {"seconds": seconds}}
    status = status_with(quorum=False, phase="FailingOver", **pending)
    status.groups.add(name="erp", phase="Blocked")
    assert offered(status) == [(("recover", "erp"), False)] * is_offered


@pytest.mark.parametrize(("kind", "count"), [("WritesPaused", 0), ("WritesBlocked", 1)])
def test_group_whose_writes_wait_for_an_operator_is_offered_a_recovery(kind: str, count: int) -> None:
    assert len(offered(status_with(quorum=False, phase="Degraded", held_by="n2", typed_reason={"kind": kind}))) == count
