"""Generate docs/reference/decisions.md by running ``decide`` on each combination of state and input."""

from collections.abc import Callable, Iterator
from dataclasses import replace

from hasys.model.cluster_view import (
    Candidate,
    ClusterView,
    FailoverLimit,
    Group,
    GroupObservation,
    Node,
    NodeObservation,
    Operation,
    OperationType,
    PlacementRules,
    Resource,
)
from hasys.model.monitor_failures import MonitorAction, MonitorFailure
from hasys.model.network_faults import LARGE_PACKETS_LOST, FaultLevel, InterfaceFault
from hasys.model.placement_records import (
    Assignment,
    GroupFailureRecord,
    GroupRecord,
    NodeRecord,
    NodeState,
    OperationRecord,
    OperationState,
    Phase,
    ResourceState,
)
from hasys.model.timing import PROFILES
from hasys.placement.decide import decide
from hasys.placement.decision import RecordWrite
from hasys.placement.role_table import GroupSituation, situation_of

NOW, LONG_AGO = 10_000.0, 1_000.0
APP_RESOURCE = Resource("Application", "app", "n1", 3, ResourceState.RUNNING, version=5)
WEB_GROUP = Group(
    "web",
    (Candidate("n1", 100), Candidate("n2", 50)),
    resources=(APP_RESOURCE,),
    interfaces={"n1": frozenset({"eth0"}), "n2": frozenset({"eth0"})},
    record=GroupRecord(Assignment("n1", 3), Phase.RUNNING),
    seen=GroupObservation(may_hold=frozenset({"n1"}), epoch_since=LONG_AGO, phase_since=LONG_AGO),
)
FAILOVER_LIMIT = FailoverLimit(1, 600.0, 3600.0)

Change = Callable[[Group, dict[str, Node]], Group]


def _make_node(name: str) -> Node:
    observation = NodeObservation(
        last_heard=NOW, confirmed=NOW, armed=True, agent_alive=True, boot_id="b", state_since=LONG_AGO
    )
    return Node(name, seen=observation)


def _with_observation(**changes: object) -> Change:
    """Return a change that replaces fields of the observation of n1."""

    def change(group: Group, nodes: dict[str, Node]) -> Group:
        nodes["n1"] = replace(nodes["n1"], seen=replace(nodes["n1"].seen, **changes))  # type: ignore[arg-type]
        return group

    return change


def _drain_n1(group: Group, nodes: dict[str, Node]) -> Group:
    nodes["n1"] = replace(nodes["n1"], record=NodeRecord(drained=True))
    return group


def _stall_start(group: Group, nodes: dict[str, Node]) -> Group:
    """Leave the group in Starting, with no resource started, while n1 loses large packets."""
    nodes["n1"] = replace(nodes["n1"], seen=replace(nodes["n1"].seen, unreachable_addresses=(LARGE_PACKETS_LOST,)))
    # The state must be recorded already. Otherwise the leader sees a fresh change and first waits for the node.
    nodes["n1"] = replace(nodes["n1"], record=NodeRecord(state=NodeState.NOT_READY))
    record = replace(group.record, phase=Phase.STARTING)
    return replace(group, record=record, resources=(Resource("Application", "app"),))


def _with_group_fields(**changes: object) -> Change:
    return lambda group, nodes: replace(group, **changes)  # type: ignore[arg-type]


def _with_record_fields(**changes: object) -> Change:
    return lambda group, nodes: replace(group, record=replace(group.record, **changes))  # type: ignore[arg-type]


def _with_network_fault(fault: FaultLevel, text: str) -> Change:
    return _with_observation(networks=(InterfaceFault("eth0", fault, text),), networks_since=LONG_AGO)


def _make_findings(action: MonitorAction) -> tuple[MonitorFailure, ...]:
    return (MonitorFailure("m", "n1", action, "check failed", epoch=3, since=LONG_AGO),)


NEVER_RAN = {
    "record": GroupRecord(),
    "seen": GroupObservation(),
    "resources": (Resource("Application", "app"),),
}
STOPPED_RECORD = GroupRecord(Assignment(epoch=3, cause="stop by admin", stopped=True), reason="stop by admin")
SITUATIONS: dict[GroupSituation, Change] = {
    GroupSituation.DELETING: _with_group_fields(deleting=True),
    GroupSituation.STOPPED: _with_group_fields(**NEVER_RAN | {"record": STOPPED_RECORD}),
    GroupSituation.NOBODY: _with_group_fields(**NEVER_RAN),
    GroupSituation.LOST: _with_observation(last_heard=LONG_AGO, confirmed=LONG_AGO),
    GroupSituation.MISPLACED: _with_group_fields(rules=PlacementRules(apart_from=("db",))),
    GroupSituation.GAVE_UP: _with_observation(released={"web": 3}, message="its lease ended"),
    GroupSituation.LEAVING: _drain_n1,
    GroupSituation.CUT_OFF: _with_network_fault(FaultLevel.LINK, "eth0 has no carrier"),
    GroupSituation.NO_GATEWAY: _with_network_fault(FaultLevel.GATEWAY, "the gateway does not answer on eth0"),
    GroupSituation.NO_DISK: _with_observation(disk_failed=True, message="disk: No space left on device"),
    GroupSituation.IDLE: _stall_start,
    GroupSituation.FAILED: _with_group_fields(
        resources=(replace(APP_RESOURCE, state=ResourceState.FAILED, message="exit code 1"),)
    ),
    GroupSituation.HALTED: _with_group_fields(findings=_make_findings(MonitorAction.STOP)),
    GroupSituation.UNFIT: _with_group_fields(findings=_make_findings(MonitorAction.FAILOVER)),
    GroupSituation.SERVING: _with_group_fields(),
}
"""The change that produces each situation of the role table on n1. These are the rows of the first table."""

CONDITIONS: dict[str, Change] = {
    "Auto": _with_group_fields(),
    "Auto, n2 is lost too": lambda group, nodes: _lose_n2(group, nodes),
    "Auto, a precondition fails on n2": _with_group_fields(unmet_preconditions={"n2": "precondition g: check failed"}),
    "Auto, the group previously failed on n2": _with_record_fields(
        failures={"n2": GroupFailureRecord(2, "exit code 1")}
    ),
    "Auto, failover limit reached": lambda group, nodes: replace(
        group,
        limit=FAILOVER_LIMIT,
        record=replace(group.record, failovers=(3,)),
        seen=replace(group.seen, failovers={3: NOW - 60.0}),
    ),
    "Manual": _with_group_fields(manual=True),
    "paused": _with_record_fields(paused=True),
}
"""The additional conditions that affect the decision. These are the columns of the first table."""


def _lose_n2(group: Group, nodes: dict[str, Node]) -> Group:
    nodes["n2"] = replace(nodes["n2"], seen=replace(nodes["n2"].seen, last_heard=LONG_AGO, confirmed=LONG_AGO))
    return group


def build_view(*changes: Change, operation: Operation | None = None) -> ClusterView:
    """Return a view in which group web runs on n1 with n2 as its Standby, after applying ``changes``."""
    group, nodes = WEB_GROUP, {name: _make_node(name) for name in ("n1", "n2")}
    for change in changes:
        group = change(group, nodes)
    return ClusterView(
        PROFILES["default"],
        leader_since=0.0,
        silent_since=0.0,
        now=NOW,
        nodes=nodes,
        groups={"web": group} | {name: replace(WEB_GROUP, name=name) for name in group.rules.named},
        operations=(operation,) if operation is not None else (),
    )


def describe_decision(view: ClusterView) -> str:
    """Run ``decide`` on ``view`` and describe the decision in one table cell."""
    parts, group = [], view.groups["web"].record
    for step in decide(view).steps:
        match step:
            case RecordWrite(_, _, None):
                parts.append("the group is removed")
            case RecordWrite(_, "web", GroupRecord() as record):
                parts += _describe_changes(group, record)
                group = record
            case RecordWrite(_, node, NodeRecord() as record):
                if record.drained is not view.nodes[node].record.drained:
                    parts.append(f"{node} is drained" if record.drained else f"{node} is undrained")
                if record.fence_confirmed:
                    parts.append(f"{node} is confirmed off")
            case RecordWrite(_, _, OperationRecord(OperationState.SUCCEEDED, _, message)):
                parts.append(f"done: {message}")
            case RecordWrite(_, _, OperationRecord(OperationState.FAILED, _, message)):
                parts.append(f"**refused**: {message}")
            case _:
                pass
    return "<br>".join(dict.fromkeys(parts)).replace("|", "\\|") or "no change"


def _describe_changes(old: GroupRecord, new: GroupRecord) -> Iterator[str]:
    if new.assignment != old.assignment:
        yield _describe_assignment(new.assignment)
    if new.paused is not old.paused:
        yield "paused" if new.paused else "resumed"
    if (new.phase, new.reason) != (old.phase, old.reason):
        yield f"*{new.phase}*" + (f": {new.reason}" if new.reason else "")


def _describe_assignment(assignment: Assignment) -> str:
    node = f"**{assignment.node or 'no node'}**, epoch {assignment.epoch}"
    if assignment.attempt:
        return f"{node}, attempt {assignment.attempt}"
    if not assignment.previous_node:
        return node
    return f"{node}; {assignment.previous_node} " + (
        "receives no more grants" if assignment.revoked else "stops it gracefully first"
    )


OPERATIONS = {
    "switchover": Operation("op", OperationType.SWITCHOVER, "web"),
    "failover --force --to n2": Operation("op", OperationType.FAILOVER, "web", "n2"),
    "resolve --node n2 --role active": Operation("op", OperationType.RESOLVE, "web", "n2", role="active"),
    "resolve --node n1 --role standby": Operation("op", OperationType.RESOLVE, "web", "n1", role="standby"),
    "retry": Operation("op", OperationType.RETRY, "web"),
    "stop": Operation("op", OperationType.STOP, "web"),
    "start": Operation("op", OperationType.START, "web"),
    "maintenance on --failover-only": Operation("op", OperationType.PAUSE, "web"),
    "maintenance off --failover-only": Operation("op", OperationType.RESUME, "web"),
    "maintenance on n1 --evacuate": Operation("op", OperationType.DRAIN, node="n1"),
    "maintenance off n1 --evacuate": Operation("op", OperationType.UNDRAIN, node="n1"),
    "fence-confirm n1": Operation("op", OperationType.FENCE_CONFIRM, node="n1"),
}
INITIAL_STATES: dict[str, Change] = {
    "running on n1": SITUATIONS[GroupSituation.SERVING],
    "n1 is lost, failover is Manual": lambda group, nodes: SITUATIONS[GroupSituation.LOST](
        replace(group, manual=True), nodes
    ),
    "failed on n1, failover is Manual": lambda group, nodes: SITUATIONS[GroupSituation.FAILED](
        replace(group, manual=True, record=replace(group.record, phase=Phase.FAILED)), nodes
    ),
    "n2 is lost": _lose_n2,
    "a precondition fails on n2": CONDITIONS["Auto, a precondition fails on n2"],
}


def render_page(notice: str) -> str:
    """Return the Markdown page. ``notice`` is the comment that marks the page as generated."""
    lines = [
        "# Placement decisions",
        "",
        notice,
        "This page shows worked examples of the rules in [Automatic placement](placement.md). The placement code itself",
        "computed each cell. In the examples, the group `web` has one application and the nodes n1 and n2. It prefers",
        "n1, and has run there for hours in epoch 3.",
        "",
        "Each row is a situation on n1, and each column is an additional condition. A cell shows the first decision that",
        "the leader makes: the assigned node in bold, the effect on the previous node, and then the group's phase and",
        "reason. *No change* means that the leader leaves the assignment and the phase as they are.",
        "",
        "| situation on n1 | " + " | ".join(CONDITIONS) + " |",
        "|---|" + "---|" * len(CONDITIONS),
    ]
    for situation, change in SITUATIONS.items():
        cells = [describe_decision(build_view(change, condition)) for condition in CONDITIONS.values()]
        lines.append(f"| {situation} | " + " | ".join(cells) + " |")
    lines += [
        "",
        "## Operator commands",
        "",
        "| command | " + " | ".join(INITIAL_STATES) + " |",
        "|---|" + "---|" * len(INITIAL_STATES),
    ]
    for name, operation in OPERATIONS.items():
        requested = replace(operation, since=NOW)
        cells = [
            describe_decision(build_view(initial_state, operation=requested))
            for initial_state in INITIAL_STATES.values()
        ]
        lines.append(f"| `hasys {name}` | " + " | ".join(cells) + " |")
    return "\n".join(lines) + "\n"


def classify_situations() -> dict[GroupSituation, GroupSituation]:
    """Map the situation that each row names to the situation that the role table finds in the row's view."""
    return {s: situation_of(v.groups["web"], v)[0] for s, change in SITUATIONS.items() for v in [build_view(change)]}
