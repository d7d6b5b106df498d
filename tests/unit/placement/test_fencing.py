"""Test when a lost node is fenced by a fence agent, by which node, and what follows from success or failure."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Fencing, Group, Node, Operation, OperationType, Role
from hasys.model.placement_records import Assignment, FencingRecord, GroupRecord, OperationRecord, OperationState, Phase
from hasys.model.timing import PROFILES
from hasys.placement.decision import FenceRequest, RecordWrite
from tests.proofs import proves
from tests.support.messages import english
from tests.support.placement import builders
from tests.support.placement.decisions import decide

pytestmark = proves("A27")

TIMING = PROFILES["default"]
LOST_AT = 50.0 + TIMING.suspicion_timeout
FENCING = Fencing("fence_dummy", delay=5.0)
OP = Operation("fence-n1-1", OperationType.FENCE, node="n1", executor="n2", timeout=360.0, since=LOST_AT + 5.0)
IN_PROGRESS = replace(FENCING, record=FencingRecord("fence-n1-1"))
RUNNING = OperationRecord(OperationState.RUNNING)


def make_node(name: str, seen_at: float, **changes: object) -> Node:
    boot = f"boot of {name}"
    return builders.make_node(name, seen_at, **{"boot_id": boot, "last_boot": boot, **changes})


def make_group(holder: str = "n1") -> Group:
    return Group("web", (Candidate("n1", 2), Candidate("n2", 1)), record=GroupRecord(Assignment(holder, 4)))


def make_view(now: float, *, n1: Node, group: Group | None = None, op: Operation | None = None) -> ClusterView:
    nodes = {"n1": n1, "n2": make_node("n2", now), "n3": make_node("n3", now), "w": Node("w", Role.WITNESS)}
    groups = {"web": group or make_group()}
    return ClusterView(TIMING, 0.0, 0.0, now, nodes=nodes, groups=groups, operations=(op,) if op else ())


def fence_requests(now: float, view: ClusterView) -> list[FenceRequest]:
    return [step for step in decide(view, now).steps if isinstance(step, FenceRequest)]


def fence_errors(now: float, view: ClusterView) -> list[str]:
    """Return the error of each fence that ended, or an empty string if it ended without one."""
    writes = (step for step in decide(view, now).steps if isinstance(step, RecordWrite))
    return [step.record.failed for step in writes if isinstance(step.record, FencingRecord)]


def fenced_boots(now: float, view: ClusterView) -> list[str]:
    """Return the IDs of the boots that are confirmed to be off."""
    return [record.fence_boot_id for record in decide(view, now).nodes.values() if record.fence_confirmed]


def operation_states(now: float, view: ClusterView) -> list[OperationState]:
    return [record.state for record in decide(view, now).operations.values()]


def event_reasons(now: float, view: ClusterView) -> list[str]:
    return [event.reason for event in decide(view, now).events]


def test_lost_node_is_fenced_only_after_delay() -> None:
    lost = make_node("n1", 50.0, fencing=FENCING)
    early = make_view(LOST_AT + 4.9, n1=lost)
    assert fence_requests(LOST_AT + 4.9, early) == []
    assert (decide(early, LOST_AT + 4.9).next_check or 0.0) <= LOST_AT + 5.0
    view = make_view(LOST_AT + 5.0, n1=lost)
    assert fence_requests(LOST_AT + 5.0, view) == [
        FenceRequest(
            "n1",
            "n2",
            english(
                "placement.fence_executor",
                node="n2",
                agent="fence_dummy",
                reason=english("node_condition.no_keep_alive"),
            ),
        )
    ]
    assert "FenceStarted" in event_reasons(LOST_AT + 5.0, view)


@pytest.mark.parametrize(
    "changes",
    [
        {"fencing": None},
        {"fence_confirmed": True},
        {"shutdown_boot_id": "boot of n1"},
        {"fencing": IN_PROGRESS},
        {"fencing": replace(FENCING, record=FencingRecord(failed="no route to the device"))},
    ],
    ids=["no fencing", "known to be off", "shut down gracefully", "in progress", "failed already"],
)
def test_fence_is_requested_only_once_and_only_when_useful(changes: dict[str, object]) -> None:
    lost = make_node("n1", 50.0, **{"fencing": FENCING, **changes})
    assert fence_requests(LOST_AT + 60.0, make_view(LOST_AT + 60.0, n1=lost)) == []


def test_lost_node_that_holds_nothing_is_not_fenced() -> None:
    lost = make_node("n1", 50.0, fencing=FENCING)
    assert fence_requests(LOST_AT + 60.0, make_view(LOST_AT + 60.0, n1=lost, group=make_group("n2"))) == []
    maybe_held = builders.with_changes(make_group("n2"), may_hold=frozenset({"n1"}))
    assert fence_requests(LOST_AT + 60.0, make_view(LOST_AT + 60.0, n1=lost, group=maybe_held))


def test_executor_must_be_live_node_that_reaches_fence_device() -> None:
    lost = make_node("n1", 50.0, fencing=replace(FENCING, nodes=("n3",)))
    assert fence_requests(LOST_AT + 5.0, make_view(LOST_AT + 5.0, n1=lost))[0].executor == "n3"
    lost = make_node("n1", 50.0, fencing=replace(FENCING, nodes=("n1", "gone", "w")))
    assert fence_requests(LOST_AT + 5.0, make_view(LOST_AT + 5.0, n1=lost)) == []


def test_node_that_returns_in_time_is_not_fenced() -> None:
    now = LOST_AT + 5.0
    view = make_view(now, n1=make_node("n1", now, fencing=IN_PROGRESS), op=OP)
    assert operation_states(now, view) == [OperationState.FAILED]
    assert fence_errors(now, view) == [""]


def test_successful_fence_counts_as_fence_confirm() -> None:
    now = LOST_AT + 9.0
    op = replace(OP, record=RUNNING, outcome="fence_dummy: reboot 0.4 s", succeeded=True)
    view = make_view(now, n1=make_node("n1", 50.0, fencing=IN_PROGRESS), op=op)
    assert fenced_boots(now, view) == ["boot of n1"]
    assert "NodeFenced" in event_reasons(now, view)
    assert operation_states(now, view) == [OperationState.SUCCEEDED]


def test_leader_that_never_saw_node_confirms_boot_its_store_saw_last() -> None:
    now = LOST_AT + 9.0
    op = replace(OP, record=RUNNING, outcome="fence_dummy: off 0.4 s", succeeded=True)
    unseen = make_node("n1", 50.0, fencing=IN_PROGRESS, confirmed=None, boot_id="")
    assert fenced_boots(now, make_view(now, n1=unseen, op=op)) == ["boot of n1"]


@proves("A18")
def test_lost_former_leader_is_scheduled_for_reboot_like_any_node() -> None:
    unseen = make_node("n1", 50.0, confirmed=None, boot_id="")
    decision = decide(
        make_view(LOST_AT + 1.0, n1=unseen, group=builders.with_changes(make_group(), reboots=True)), LOST_AT + 1.0
    )
    reboot = decision.nodes["n1"].reboot
    assert reboot is not None
    assert reboot.boot_id == "boot of n1"


@proves("S1b")
def test_fence_does_not_confirm_next_boot_of_rebooted_node() -> None:
    now = LOST_AT + 9.0
    op = replace(OP, record=RUNNING, outcome="fence_dummy: reboot 8.0 s", succeeded=True)
    view = make_view(now, n1=make_node("n1", now, fencing=IN_PROGRESS, boot_id="next"), op=op)
    assert fenced_boots(now, view) == []
    assert fence_errors(now, view) == [""]


def test_failed_fence_confirms_nothing_and_emits_event() -> None:
    now = LOST_AT + 9.0
    op = replace(OP, record=RUNNING, outcome="fence_dummy: exit status 1", succeeded=False)
    view = make_view(now, n1=make_node("n1", 50.0, fencing=IN_PROGRESS), op=op)
    assert fenced_boots(now, view) == []
    assert fence_errors(now, view) == ["fence_dummy: exit status 1"]
    assert "FenceFailed" in event_reasons(now, view)


def test_group_blocked_by_failed_fence_has_instructions_in_reason() -> None:
    moved = Assignment("n1", 4).move_to("n2", "n1 is lost", revoke=True)
    waiting = builders.with_changes(make_group(), assignment=moved, may_hold=frozenset({"n1"}))
    failed = replace(FENCING, record=FencingRecord(failed="fence_dummy: exit status 1"))
    record = decide(
        make_view(LOST_AT + 30, n1=make_node("n1", 50.0, fencing=failed), group=waiting), LOST_AT + 30
    ).groups["web"]
    assert (record.phase, record.reason) == (
        Phase.BLOCKED,
        english("placement.lost_and_fence_failed", node="n1", error="fence_dummy: exit status 1"),
    )
    in_progress = decide(
        make_view(LOST_AT + 30, n1=make_node("n1", 50.0, fencing=IN_PROGRESS), group=waiting), LOST_AT + 30
    ).groups["web"]
    assert in_progress.phase is Phase.FAILING_OVER


def test_fence_failure_is_cleared_when_node_returns() -> None:
    view = make_view(80.0, n1=make_node("n1", 80.0, fencing=replace(FENCING, record=FencingRecord(failed="no route"))))
    assert fence_errors(80.0, view) == [""]


def test_another_node_executes_fence_when_executor_is_lost() -> None:
    now = LOST_AT + 9.0
    view = make_view(now, n1=make_node("n1", 50.0, fencing=IN_PROGRESS), op=replace(OP, record=RUNNING))
    view = replace(view, nodes={**view.nodes, "n2": make_node("n2", 50.0)})
    assert fence_errors(now, view) == [""]
    retry_view = make_view(now, n1=make_node("n1", 50.0, fencing=FENCING))
    retry_view = replace(retry_view, nodes={**retry_view.nodes, "n2": make_node("n2", 50.0)})
    assert fence_requests(now, retry_view)[0].executor == "n3"


def test_fence_without_outcome_fails_after_timeout() -> None:
    now = LOST_AT + 5.0 + 6 * 60.0 + 30.0
    view = make_view(now, n1=make_node("n1", 50.0, fencing=IN_PROGRESS), op=replace(OP, record=RUNNING))
    assert operation_states(now, view) == [OperationState.FAILED]
