"""The actions that ``hasys top`` offers for a row, each with its question, warning and operation. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from google.protobuf.duration_pb2 import Duration

from hasys.cli.top.cluster_state import ClusterSnapshot, Subject
from hasys.v1 import objects_pb2 as pb

_Type = pb.OperationSpec.Type

_FORCE_WARNING = (
    "FORCED: conditions are skipped, the node that has it is fenced and not asked to stop in order."
    " What its programs had not written yet is lost. A planned move is 's'."
)
_FENCE_CONFIRM_WARNING = (
    "You swear that {node} is OFF and stays off. Its leases count as over at once: if it still runs, two nodes"
    " serve the same address and write the same data. Look at the machine first."
)


@dataclass(frozen=True, slots=True)
class Choice:
    """One way to confirm a prompt, and the operation that it starts."""

    label: str
    spec: pb.OperationSpec


@dataclass(frozen=True, slots=True)
class ActionPrompt:
    """The confirmation that is required before an action runs."""

    question: str
    choices: tuple[Choice, ...]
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
    others = _other_nodes(snapshot, name)
    view = snapshot.group(name)
    if view is None or not view.active or not others:
        return None
    best = Choice("the best other node", pb.OperationSpec(type=_Type.Switchover, group=name))
    named = [Choice(node, pb.OperationSpec(type=_Type.Switchover, group=name, node=node)) for node in others]
    return ActionPrompt(f"Move {name} away from {view.active}, in order. Where to?", (best, *named))


def _force_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    choices = [
        Choice(node, pb.OperationSpec(type=_Type.Failover, group=name, node=node, force=True))
        for node in _other_nodes(snapshot, name)
    ]
    question = f"Force {name} to which node?"
    return ActionPrompt(question, tuple(choices), _FORCE_WARNING, confirmation_text=name) if choices else None


def _pause_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    view = snapshot.group(name)
    if view is None:
        return None
    if view.stopped:
        return ActionPrompt(f"Start {name} again?", (Choice("start", pb.OperationSpec(type=_Type.Start, group=name)),))
    stop = Choice("stop the group instead", pb.OperationSpec(type=_Type.Stop, group=name))
    if view.paused:
        resume = Choice("resume", pb.OperationSpec(type=_Type.Resume, group=name))
        return ActionPrompt(f"Switch the automatic failover of {name} on again?", (resume, stop))
    pause = Choice("pause", pb.OperationSpec(type=_Type.Pause, group=name))
    timed_pause = pb.OperationSpec(type=_Type.Pause, group=name, lasts=Duration(seconds=2 * 3600))
    question = f"Switch the automatic failover of {name} off? What runs keeps running."
    return ActionPrompt(question, (pause, Choice("pause for two hours", timed_pause), stop))


def _retry_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    view = snapshot.group(name)
    if view is None:
        return None
    failed = [r.name for r in view.resources if r.state == "Failed"]
    retry_all = Choice("all that failed", pb.OperationSpec(type=_Type.Retry, group=name))
    steps = [Choice(f"only {step}", pb.OperationSpec(type=_Type.Retry, group=name, step=step)) for step in failed]
    return ActionPrompt(f"Run again what failed in {name}? What runs is not touched.", (retry_all, *steps))


def _drain_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    view = snapshot.node(name)
    if view is None or view.role == "Witness":
        return None
    if view.state == "Drained":
        spec = pb.OperationSpec(type=_Type.Undrain, node=name)
        return ActionPrompt(f"Let {name} be used again? Nothing moves back by itself.", (Choice("undrain", spec),))
    spec = pb.OperationSpec(type=_Type.Drain, node=name)
    active_groups = [g.name for g in snapshot.status.groups if g.active == name]
    note = f" {', '.join(active_groups)} will move." if active_groups else ""
    return ActionPrompt(f"Move everything away from {name}, and give it nothing?{note}", (Choice("drain", spec),))


def _fence_confirm_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    view = snapshot.node(name)
    if view is None or view.role == "Witness":
        return None
    spec = pb.OperationSpec(type=_Type.FenceConfirm, node=name)
    return ActionPrompt(
        f"Confirm that {name} is off?",
        (Choice("it is off", spec),),
        _FENCE_CONFIRM_WARNING.format(node=name),
        confirmation_text=name,
    )


def _restart_process_prompt(snapshot: ClusterSnapshot, name: str) -> ActionPrompt | None:
    view = snapshot.node(name)
    roles = [p.role for p in view.figures.own if p.role != "supervisor"] if view else []
    choices = [Choice(role, pb.OperationSpec(type=_Type.RestartProcess, node=name, role=role)) for role in roles]
    question = f"Restart which of hasys's own processes on {name}? What the groups run is not touched."
    return ActionPrompt(question, tuple(choices)) if choices else None


KEY_ACTIONS: Sequence[KeyAction] = (
    KeyAction("s", "Switchover", "groups", _switchover_prompt),
    KeyAction("f", "Force", "groups", _force_prompt),
    KeyAction("p", "Pause/stop", "groups", _pause_prompt),
    KeyAction("r", "Retry", "groups", _retry_prompt),
    KeyAction("d", "Drain/undrain", "nodes", _drain_prompt),
    KeyAction("c", "Confirm it is off", "nodes", _fence_confirm_prompt),
    KeyAction("k", "Restart a process", "nodes", _restart_process_prompt),
)


def prompt_for_key(snapshot: ClusterSnapshot, key: str, subject: Subject | None) -> ActionPrompt | str:
    """Return the prompt for pressing ``key`` on a row, or a message that explains why there is none."""
    action = next(c for c in KEY_ACTIONS if c.key == key)
    if subject is None or subject.panel != action.panel:
        return f"{action.label}: choose a line of the {action.panel} first (Tab)"
    prompt = action.build_prompt(snapshot, subject.key)
    return prompt if prompt is not None else f"{action.label}: not possible for {subject.key} now"


def _other_nodes(snapshot: ClusterSnapshot, name: str) -> list[str]:
    """Return the nodes of a group other than its Active, with the ready ones first."""
    view = snapshot.group(name)
    if view is None:
        return []
    states = {node.name: node.state for node in snapshot.status.nodes}
    names = sorted(node for node in view.nodes if node != view.active)
    return sorted(names, key=lambda node: states.get(node) != "Ready")
