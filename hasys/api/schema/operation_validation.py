"""Validate operation requests against a read-only view of the stored state."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Literal

from hasys.api.schema import field_rules, string_formats
from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import RESOURCE_KINDS, Ref
from hasys.api.schema.resource_claims import StateReader
from hasys.v1 import objects_pb2 as pb

MAX_COMMAND_BYTES = 8 * 1024
"""The size limit of a command of ``hasys run``, which is stored in the history."""
_REQUIRED_FIELDS: Mapping[int, tuple[str, ...]] = {
    pb.OperationSpec.Switchover: ("group",),
    pb.OperationSpec.Failover: ("group", "node"),
    pb.OperationSpec.Resolve: ("group", "node", "role"),
    pb.OperationSpec.FenceConfirm: ("node",),
    pb.OperationSpec.Pause: ("group",),
    pb.OperationSpec.Resume: ("group",),
    pb.OperationSpec.Retry: ("group",),
    pb.OperationSpec.Stop: ("group",),
    pb.OperationSpec.Start: ("group",),
    pb.OperationSpec.Restart: ("group",),
    pb.OperationSpec.Drain: ("node",),
    pb.OperationSpec.Undrain: ("node",),
    pb.OperationSpec.Run: ("node", "command"),
    pb.OperationSpec.RestartProcess: ("node", "role"),
    pb.OperationSpec.Cancel: ("group", "cancels"),
}
_TYPE_SPECIFIC_FIELDS: Mapping[
    Literal["at", "until", "lasts", "cancels"], Sequence[pb.OperationSpec.Type.ValueType]
] = {
    "at": (pb.OperationSpec.Switchover,),
    "until": (pb.OperationSpec.Pause, pb.OperationSpec.Stop),
    "lasts": (pb.OperationSpec.Pause, pb.OperationSpec.Stop),
    "cancels": (pb.OperationSpec.Cancel,),
}
_DRILL_COMMAND = ("hasys", "drill")
_PROCESSES = ("store", "guard", "agent")


def drilled_groups(spec: pb.OperationSpec) -> tuple[str, ...]:
    """Return the groups named by a ``hasys drill`` command, which the agent runs itself, or () for other commands."""
    groups, is_default_run = spec.command[2:], spec.type == pb.OperationSpec.Run and not spec.user
    is_drill = (
        is_default_run
        and tuple(spec.command[:2]) == _DRILL_COMMAND
        and not any(string_formats.check_label(name) for name in groups)
    )
    return tuple(groups) if is_drill else ()


def check_operation(ref: Ref, spec: pb.OperationSpec, view: StateReader) -> list[Fault]:
    """Return the faults of an operation request."""
    faults = [Fault(ref, field, message) for field, message in field_rules.check(spec, "spec")]
    faults.extend(
        Fault(ref, f"spec.{field}", f"is missing: {pb.OperationSpec.Type.Name(spec.type)} needs it")
        for field in _REQUIRED_FIELDS.get(spec.type, ())
        if not getattr(spec, field)
    )
    if spec.type == pb.OperationSpec.Fence or spec.by or spec.HasField("fencing"):
        return [Fault(ref, "spec.type", "Fence is asked for by the leader alone: kind Fencing says how and when")]
    if spec.type != pb.OperationSpec.Run and (spec.command or spec.user or spec.HasField("timeout")):
        faults.append(Fault(ref, "spec.command", "belongs to the type Run alone"))
    for field, allowed_types in _TYPE_SPECIFIC_FIELDS.items():
        if (spec.HasField(field) if field != "cancels" else spec.cancels) and spec.type not in allowed_types:
            types = " and ".join(pb.OperationSpec.Type.Name(allowed) for allowed in allowed_types)
            word = "types" if len(allowed_types) > 1 else "type"
            faults.append(Fault(ref, f"spec.{field}", f"belongs to the {word} {types} alone"))
    if spec.type == pb.OperationSpec.Run and spec.group:
        faults.append(Fault(ref, "spec.group", "a command runs on a node: leave the group out"))
    if spec.type == pb.OperationSpec.RestartProcess:
        faults.extend(_restart_faults(ref, spec))
    if sum(len(word.encode()) for word in spec.command) > MAX_COMMAND_BYTES:
        faults.append(Fault(ref, "spec.command", f"is longer than {MAX_COMMAND_BYTES} bytes: put it into a script"))
    if faults:
        return faults
    group = view.group(spec.group) if spec.group else None
    if spec.group and group is None:
        faults.append(Fault(ref, "spec.group", f"group {spec.group!r} does not exist"))
    if spec.node and view.node(spec.node) is None:
        faults.append(Fault(ref, "spec.node", f"node {spec.node!r} does not exist"))
    elif spec.node and group is not None and spec.node not in [candidate.name for candidate in group.spec.nodes]:
        candidates = ", ".join(candidate.name for candidate in group.spec.nodes)
        faults.append(
            Fault(ref, "spec.node", f"group {spec.group!r} cannot run on {spec.node!r}: only on {candidates}")
        )
    if spec.type == pb.OperationSpec.Resolve and spec.role not in ("active", "standby"):
        faults.append(Fault(ref, "spec.role", f"{spec.role!r} is unknown: use active or standby"))
    if spec.step and group is not None:
        names = [member.name for member in view.members_of(spec.group) if member.kind in RESOURCE_KINDS]
        if spec.step not in names:
            faults.append(Fault(ref, "spec.step", f"group {spec.group!r} has no resource {spec.step!r}"))
    return faults


def _restart_faults(ref: Ref, spec: pb.OperationSpec) -> Iterator[Fault]:
    if spec.role not in ("", *_PROCESSES):
        yield Fault(ref, "spec.role", f"{spec.role!r} is no process: use {', '.join(_PROCESSES)}")
    if spec.group:
        yield Fault(ref, "spec.group", "a process runs on a node: leave the group out")
