"""The actions that ``hasys top`` offers for a row, each with its question, warning and operation. No I/O."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from google.protobuf.duration_pb2 import Duration

from hasys.api.schema.prose_fields import get_prose
from hasys.cli.difference_warnings import format_warning
from hasys.cli.output_translation import translate
from hasys.cli.top.cluster_state import ClusterSnapshot, Subject
from hasys.model.coded_messages import join_texts, msg
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import operation_name

_Type = pb.OperationSpec.Type

_FORCE_WARNING = msg(
    "top.force_warning",
    "FORCED: preconditions are skipped, and the Active is fenced instead of stopped gracefully. Data that "
    "its programs have not written yet is lost. For a planned switchover, press 's'.",
)
_TABLE_NAMES = {"groups": msg("top.table_groups", "groups"), "nodes": msg("top.table_nodes", "nodes")}


@dataclass(frozen=True, slots=True)
class OperationChoice:
    """One choice in a confirmation dialog of ``hasys top``, and the operation that it starts."""

    label: str
    spec: pb.OperationSpec


@dataclass(frozen=True, slots=True)
class ActionPrompt:
    """The confirmation that is required before an action runs."""

    question: str
    choices: tuple[OperationChoice, ...]
    """The choices. There is always at least one."""
    warning: str = ""
    confirmation_text: str = ""
    """The text that the user must type to confirm an action that could destroy data, or "" if a key press suffices."""


@dataclass(frozen=True, slots=True)
class KeyAction:
    """An action and the key that triggers it in one panel."""

    key: str
    label: str
    panel: str
    build_prompt: Callable[[ClusterSnapshot, str], ActionPrompt | None]
    """Builds the prompt for the row with the given key. Returns None if the action does not currently apply."""


def _switchover_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    others = _non_active_nodes(snapshot, name)
    view = snapshot.group(name)
    if view is None or not view.active or not others:
        return None
    best = OperationChoice(
        msg("top.choice_best_node", "the best other node"), pb.OperationSpec(type=_Type.Switchover, group=name)
    )
    named = [OperationChoice(node, pb.OperationSpec(type=_Type.Switchover, group=name, node=node)) for node in others]
    question = msg(
        "top.ask_switchover", "Move {group} gracefully off {node}. To which node?", group=name, node=view.active
    )
    return ActionPrompt(_with_difference_warnings(question, [view]), (best, *named))


def _with_difference_warnings(question: str, groups: Iterable[api.GroupView]) -> str:
    warnings = (
        format_warning(group.name, node, summary)
        for group in groups
        for node, summary in get_prose(group, "differences").items()
    )
    return join_texts("\n", (*warnings, question))


def _forced_failover_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    choices = [
        OperationChoice(node, pb.OperationSpec(type=_Type.Failover, group=name, node=node, force=True))
        for node in _non_active_nodes(snapshot, name)
    ]
    question = msg("top.ask_force", "Force {group} to which node?", group=name)
    return ActionPrompt(question, tuple(choices), _FORCE_WARNING, confirmation_text=name) if choices else None


def _pause_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    view = snapshot.group(name)
    if view is None:
        return None
    if view.stopped:
        return ActionPrompt(
            msg("top.ask_start", "Start {group} again?", group=name),
            (OperationChoice(operation_name("Start"), pb.OperationSpec(type=_Type.Start, group=name)),),
        )
    stop = OperationChoice(
        msg("top.choice_stop", "stop the group instead"), pb.OperationSpec(type=_Type.Stop, group=name)
    )
    if view.paused:
        resume = OperationChoice(operation_name("Resume"), pb.OperationSpec(type=_Type.Resume, group=name))
        return ActionPrompt(
            msg("top.ask_resume", "Re-enable automatic failover for {group}?", group=name), (resume, stop)
        )
    pause = OperationChoice(operation_name("Pause"), pb.OperationSpec(type=_Type.Pause, group=name))
    timed_pause = pb.OperationSpec(type=_Type.Pause, group=name, lasts=Duration(seconds=2 * 3600))
    question = msg("top.ask_pause", "Disable automatic failover for {group}? Its resources keep running.", group=name)
    return ActionPrompt(
        question, (pause, OperationChoice(msg("top.choice_pause_two_hours", "pause for two hours"), timed_pause), stop)
    )


def _retry_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    view = snapshot.group(name)
    if view is None:
        return None
    failed = [r.name for r in view.resources if r.state == "Failed"]
    retry_all = OperationChoice(
        msg("top.choice_retry_all", "all failed resources"), pb.OperationSpec(type=_Type.Retry, group=name)
    )
    steps = [
        OperationChoice(
            msg("top.choice_retry_one", t"only {step}"),
            pb.OperationSpec(type=_Type.Retry, group=name, step=step),
        )
        for step in failed
    ]
    return ActionPrompt(
        msg("top.ask_retry", "Retry the failed resources of {group}? Running resources are not affected.", group=name),
        (retry_all, *steps),
    )


def _drain_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    view = snapshot.node(name)
    if view is None or view.role == "Witness":
        return None
    if view.state == "Drained":
        spec = pb.OperationSpec(type=_Type.Undrain, node=name)
        return ActionPrompt(
            msg("top.ask_undrain", "Allow {node} to run groups again? This does not move any group back.", node=name),
            (OperationChoice(operation_name("Undrain"), spec),),
        )
    spec = pb.OperationSpec(type=_Type.Drain, node=name)
    active_groups = [g.name for g in snapshot.status.groups if g.active == name]
    note = msg("top.drain_moves_groups", " {names} will move.", names=", ".join(active_groups)) if active_groups else ""
    question = msg("top.ask_drain", "Move all groups off {node} and keep them off?{note}", node=name, note=note)
    return ActionPrompt(
        _with_difference_warnings(question, (group for group in snapshot.status.groups if group.active == name)),
        (OperationChoice(operation_name("Drain"), spec),),
    )


def _fence_confirm_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    view = snapshot.node(name)
    if view is None or view.role == "Witness":
        return None
    spec = pb.OperationSpec(type=_Type.FenceConfirm, node=name)
    return ActionPrompt(
        msg("top.ask_fence_confirm", "Confirm that {node} is powered off?", node=name),
        (OperationChoice(msg("top.choice_powered_off", "it is powered off"), spec),),
        msg(
            "top.fence_confirm_warning",
            "You confirm that {node} is powered OFF and stays off. Its leases are treated as expired immediately. "
            "If it is still running, two nodes will serve the same address and write the same data. "
            "Check the machine first.",
            node=name,
        ),
        confirmation_text=name,
    )


def _restart_process_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    view = snapshot.node(name)
    roles = [p.role for p in view.figures.own if p.role != "supervisor"] if view else []
    choices = [
        OperationChoice(role, pb.OperationSpec(type=_Type.RestartProcess, node=name, role=role)) for role in roles
    ]
    question = msg(
        "top.ask_restart_process",
        "Restart which hasys process on {node}? The resources of groups are not affected.",
        node=name,
    )
    return ActionPrompt(question, tuple(choices)) if choices else None


KEY_ACTIONS: Sequence[KeyAction] = (
    KeyAction("s", "Switchover", "groups", _switchover_prompt),
    KeyAction("f", "Force", "groups", _forced_failover_prompt),
    KeyAction("p", "Pause/stop", "groups", _pause_prompt),
    KeyAction("r", "Retry", "groups", _retry_prompt),
    KeyAction("d", "Drain/undrain", "nodes", _drain_prompt),
    KeyAction("c", msg("top.key_fence_confirm", "Confirm power-off"), "nodes", _fence_confirm_prompt),
    KeyAction("k", msg("top.key_restart_process", "Restart a process"), "nodes", _restart_process_prompt),
)


def prompt_for_key(snapshot: ClusterSnapshot, key: str, subject: Subject | None) -> ActionPrompt | str:
    """Return the prompt for pressing ``key`` on a row, or a message that explains why there is none."""
    action = next(c for c in KEY_ACTIONS if c.key == key)
    if subject is None or subject.panel != action.panel:
        return msg(
            "top.select_row_first",
            "{action}: select a row in the {table} table first (Tab)",
            action=translate(action.label),
            table=_TABLE_NAMES[action.panel],
        )
    prompt = action.build_prompt(snapshot, subject.key)
    return (
        prompt
        if prompt is not None
        else msg(
            "top.action_unavailable",
            "{action}: not available for {name} now",
            action=translate(action.label),
            name=subject.key,
        )
    )


def _non_active_nodes(snapshot: ClusterSnapshot, name: str) -> list[str]:
    """Return the nodes of a group other than its Active, with the ready ones first."""
    view = snapshot.group(name)
    if view is None:
        return []
    states = {node.name: node.state for node in snapshot.status.nodes}
    names = sorted(node for node in view.nodes if node != view.active)
    return sorted(names, key=lambda node: states.get(node) != "Ready")
