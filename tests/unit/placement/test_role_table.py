"""Test each cell of the role table against the statements of the failure matrix."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, FailoverLimit, Group, Node, Resource
from hasys.model.network_faults import LARGE_PACKETS_LOST, FaultLevel, InterfaceFault, InterfaceLossPolicy
from hasys.model.placement_records import Assignment, GroupRecord, Phase, ResourceState
from hasys.placement.role_table import (
    ROLE_TABLE,
    AutomationPolicy,
    GroupSituation,
    Outcome,
    automation_policy_of,
    situation_of,
)
from tests.proofs import proves
from tests.support.placement.builders import with_changes
from tests.support.placement.views import NOW, make_node, make_view


def make_group(**changes: object) -> Group:
    web = Group("web", (Candidate("n1", 100), Candidate("n2", 50)), record=GroupRecord(Assignment("n1", 3)))
    return with_changes(web, **changes)


def test_every_situation_has_an_outcome_under_every_policy() -> None:
    assert set(ROLE_TABLE) == {(situation, policy) for situation in GroupSituation for policy in AutomationPolicy}


@proves("A13")
@pytest.mark.parametrize("situation", GroupSituation)
def test_paused_group_never_moves_automatically(situation: GroupSituation) -> None:
    """Draining, shutting down and deleting are commands of the operator, so they still take effect."""
    commanded = {GroupSituation.LEAVING: Outcome.MOVE, GroupSituation.DELETING: Outcome.STOP}
    passive = (Outcome.STAY, Outcome.STAY_UNFIT, Outcome.BLOCK)
    outcome = ROLE_TABLE[situation, AutomationPolicy.PAUSED]
    assert outcome is commanded[situation] if situation in commanded else outcome in passive


def test_manual_policy_never_changes_node_after_fault() -> None:
    for fault in (
        GroupSituation.LOST,
        GroupSituation.GAVE_UP,
        GroupSituation.CUT_OFF,
        GroupSituation.NO_GATEWAY,
        GroupSituation.FAILED,
    ):
        assert ROLE_TABLE[fault, AutomationPolicy.MANUAL] in (Outcome.BLOCK, Outcome.RESTART_HERE)


def test_serving_group_stays_under_every_policy() -> None:
    assert {ROLE_TABLE[GroupSituation.SERVING, policy] for policy in AutomationPolicy} == {Outcome.STAY}


def test_pause_takes_precedence_over_failover_mode() -> None:
    assert automation_policy_of(make_group(paused=True, manual=True), make_view()) is AutomationPolicy.PAUSED
    assert automation_policy_of(make_group(manual=True), make_view()) is AutomationPolicy.MANUAL
    assert automation_policy_of(make_group(), make_view()) is AutomationPolicy.AUTO


LIMIT = FailoverLimit(failovers=2, within=60.0, quiet=300.0)


@proves("A14")
@pytest.mark.parametrize(
    ("failover_times", "now", "policy"),
    [
        ({2: 90.0, 3: 95.0}, NOW, AutomationPolicy.LIMITED),
        ({2: 90.0, 3: 95.0}, 394.9, AutomationPolicy.LIMITED),
        ({2: 90.0, 3: 95.0}, 395.0, AutomationPolicy.AUTO),
        # failovers before this leader's term count from its start at 0
        ({}, 299.9, AutomationPolicy.LIMITED),
        ({}, 300.0, AutomationPolicy.AUTO),
    ],
)
def test_a14_failover_limit_is_lifted_after_quiet_period(
    failover_times: dict[int, float], now: float, policy: AutomationPolicy
) -> None:
    limited = make_group(
        limit=LIMIT, record=GroupRecord(Assignment("n1", 3), failovers=(2, 3)), failovers=failover_times
    )
    assert automation_policy_of(limited, make_view(now=now)) is policy


def test_group_below_its_limit_fails_over_automatically() -> None:
    limited = make_group(limit=LIMIT, record=GroupRecord(Assignment("n1", 3), failovers=(2,)), failovers={2: 90.0})
    assert automation_policy_of(limited, make_view()) is AutomationPolicy.AUTO


def test_a14_group_at_its_limit_is_treated_as_manual() -> None:
    assert all(
        ROLE_TABLE[situation, AutomationPolicy.LIMITED] is ROLE_TABLE[situation, AutomationPolicy.MANUAL]
        for situation in GroupSituation
    )


FAILED = Resource("Application", "app", "n1", 3, ResourceState.FAILED, "exit code 1", version=7)

LINK_DOWN = InterfaceFault("eth0", FaultLevel.LINK, "eth0 is down")
NO_GATEWAY = InterfaceFault("eth0", FaultLevel.GATEWAY, "no gateway on eth0")
ON_ETH0 = {"n1": frozenset({"eth0"}), "n2": frozenset({"eth0"})}


def node_with_fault(name: str, fault: InterfaceFault, since: float = NOW - 5) -> Node:
    return make_node(name, networks=(fault,), networks_since=since)


ONE_LINK = make_group(interfaces=ON_ETH0)
TWO_LINKS = make_group(
    interfaces={n: frozenset({"eth0", "eth2"}) for n in ("n1", "n2")}, lost_networks=InterfaceLossPolicy.ALL
)

STARTING = make_group(phase=Phase.STARTING, epoch_since=NOW - 6)
LOSSY_NODE = make_node("n1", unreachable_addresses=(LARGE_PACKETS_LOST,))

SITUATIONS = {
    "link lost, the other node has one": (
        ONE_LINK,
        [node_with_fault("n1", LINK_DOWN), make_node("n2")],
        GroupSituation.CUT_OFF,
    ),
    "link lost a moment ago": (
        ONE_LINK,
        [node_with_fault("n1", LINK_DOWN, NOW - 0.01), make_node("n2")],
        GroupSituation.SERVING,
    ),
    "link lost on both nodes": (
        ONE_LINK,
        [node_with_fault("n1", LINK_DOWN), node_with_fault("n2", LINK_DOWN)],
        GroupSituation.SERVING,
    ),
    "link lost, the other node lacks a gateway": (
        ONE_LINK,
        [node_with_fault("n1", LINK_DOWN), node_with_fault("n2", NO_GATEWAY)],
        GroupSituation.CUT_OFF,
    ),
    "link lost, the other node is unsteady": (
        ONE_LINK,
        [node_with_fault("n1", LINK_DOWN), node_with_fault("n2", InterfaceFault("eth0", FaultLevel.UNSTEADY, ""))],
        GroupSituation.SERVING,
    ),
    "link lost that no address uses": (
        make_group(),
        [node_with_fault("n1", LINK_DOWN), make_node("n2")],
        GroupSituation.SERVING,
    ),
    "link lost, which moves nothing here": (
        replace(ONE_LINK, lost_networks=InterfaceLossPolicy.NEVER),
        [node_with_fault("n1", LINK_DOWN), make_node("n2")],
        GroupSituation.SERVING,
    ),
    "one of two links lost, all must be": (
        TWO_LINKS,
        [node_with_fault("n1", LINK_DOWN), make_node("n2")],
        GroupSituation.SERVING,
    ),
    "both links lost, all must be": (
        TWO_LINKS,
        [
            with_changes(node_with_fault("n1", LINK_DOWN), networks=(LINK_DOWN, replace(LINK_DOWN, interface="eth2"))),
            make_node("n2"),
        ],
        GroupSituation.CUT_OFF,
    ),
    "gateway lost": (ONE_LINK, [node_with_fault("n1", NO_GATEWAY), make_node("n2")], GroupSituation.NO_GATEWAY),
    "gateway lost that is not needed": (
        replace(ONE_LINK, needs_gateway=False),
        [node_with_fault("n1", NO_GATEWAY), make_node("n2")],
        GroupSituation.SERVING,
    ),
    "unsteady": (
        ONE_LINK,
        [node_with_fault("n1", InterfaceFault("eth0", FaultLevel.UNSTEADY, "")), make_node("n2")],
        GroupSituation.SERVING,
    ),
    "lost counts before cut off": (
        ONE_LINK,
        [with_changes(node_with_fault("n1", LINK_DOWN), confirmed=None), make_node("n2")],
        GroupSituation.LOST,
    ),
    "serving": (make_group(), [make_node("n1")], GroupSituation.SERVING),
    "nobody": (make_group(assignment=Assignment()), [make_node("n1")], GroupSituation.NOBODY),
    "silent": (make_group(), [make_node("n1", last_heard=NOW - 2, confirmed=NOW - 2)], GroupSituation.LOST),
    "deaf": (make_group(), [make_node("n1", confirmed=NOW - 2)], GroupSituation.LOST),
    "released": (make_group(), [make_node("n1", released={"web": 3})], GroupSituation.GAVE_UP),
    "released an older epoch": (make_group(), [make_node("n1", released={"web": 2})], GroupSituation.SERVING),
    "drained": (make_group(), [make_node("n1", drained=True)], GroupSituation.LEAVING),
    "shutting down": (make_group(), [make_node("n1", shutdown_boot_id="b")], GroupSituation.LEAVING),
    "no candidate any more": (make_group(candidates=(Candidate("n2"),)), [make_node("n1")], GroupSituation.LEAVING),
    "no longer a member": (make_group(), [make_node("n2")], GroupSituation.LEAVING),
    "failed": (make_group(resources=(FAILED,)), [make_node("n1")], GroupSituation.FAILED),
    "failed at an older epoch": (
        make_group(resources=(replace(FAILED, epoch=2),)),
        [make_node("n1")],
        GroupSituation.SERVING,
    ),
    "failed in an older attempt": (
        make_group(resources=(FAILED,), attempt_version=8),
        [make_node("n1")],
        GroupSituation.SERVING,
    ),
    "an optional resource failed": (
        make_group(resources=(replace(FAILED, essential=False),)),
        [make_node("n1")],
        GroupSituation.SERVING,
    ),
    "failed while being deleted": (
        make_group(resources=(replace(FAILED, deleting=True),)),
        [make_node("n1")],
        GroupSituation.SERVING,
    ),
    "disk full, the other node is healthy": (
        make_group(),
        [make_node("n1", disk_failed=True), make_node("n2")],
        GroupSituation.NO_DISK,
    ),
    "disk full everywhere": (
        make_group(),
        [make_node("n1", disk_failed=True), make_node("n2", disk_failed=True)],
        GroupSituation.SERVING,
    ),
    "disk full, the other node has an unmet precondition": (
        make_group(unmet_preconditions={"n2": "precondition replica: 3"}),
        [make_node("n1", disk_failed=True), make_node("n2")],
        GroupSituation.SERVING,
    ),
    "assigned to a node that does not receive the assignment": (
        STARTING,
        [LOSSY_NODE, make_node("n2")],
        GroupSituation.IDLE,
    ),
    "assigned to a node whose store receives nothing": (
        STARTING,
        [make_node("n1", connected=False), make_node("n2")],
        GroupSituation.IDLE,
    ),
    "given to it a moment ago": (
        replace(STARTING, seen=replace(STARTING.seen, epoch_since=NOW - 1)),
        [LOSSY_NODE, make_node("n2")],
        GroupSituation.SERVING,
    ),
    "no other node can take it": (STARTING, [LOSSY_NODE, with_changes(LOSSY_NODE, name="n2")], GroupSituation.SERVING),
    "running on a node that receives no updates": (make_group(), [LOSSY_NODE, make_node("n2")], GroupSituation.SERVING),
    "lost counts before drained": (
        make_group(),
        [make_node("n1", drained=True, confirmed=None, last_heard=None)],
        GroupSituation.LOST,
    ),
    "deleting counts before lost": (
        make_group(deleting=True),
        [make_node("n1", confirmed=None)],
        GroupSituation.DELETING,
    ),
}


@pytest.mark.parametrize("name", SITUATIONS)
def test_situation_is_recognized(name: str) -> None:
    group, nodes, expected = SITUATIONS[name]
    assert situation_of(group, make_view(*nodes))[0] is expected
