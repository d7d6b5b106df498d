"""Validate operation requests against a read-only view of the stored state."""

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Literal

from hasys.api.schema import field_rules
from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import RESOURCE_KINDS, Ref
from hasys.api.schema.node_steps import group_steps
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.resource_claims import StateReader

MAX_COMMAND_BYTES = 8 * 1024
"""The size limit of a command of ``hasys node exec``, which is stored in the history."""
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
    Literal["at", "until", "lasts", "cancels", "job_wait"], Sequence[pb.OperationSpec.Type.ValueType]
] = {
    "at": (pb.OperationSpec.Switchover,),
    "until": (pb.OperationSpec.Pause, pb.OperationSpec.Stop),
    "lasts": (pb.OperationSpec.Pause, pb.OperationSpec.Stop),
    "cancels": (pb.OperationSpec.Cancel,),
    "job_wait": (pb.OperationSpec.Switchover, pb.OperationSpec.Drain),
}
MAINTENANCE_TYPES = (pb.OperationSpec.StartMaintenance, pb.OperationSpec.EndMaintenance)
LOCAL_TYPES = (pb.OperationSpec.Retry, pb.OperationSpec.Start, pb.OperationSpec.Stop, pb.OperationSpec.Restart)
"""The operations that a node without a majority carries out for a group that it holds."""
_PROCESSES = ("store", "guard", "agent")


def drilled_groups(spec: pb.OperationSpec) -> tuple[str, ...]:
    """Return the groups named by the step ``hasys drill``, which the agent runs itself, or () for other commands."""
    if spec.type != pb.OperationSpec.Run or spec.user:
        return ()
    steps = group_steps.drill, group_steps.inspect_in_drill, group_steps.cancel_drill
    call = next(filter(None, (step.parse(spec.command) for step in steps)), None)
    return tuple(call.arguments["groups"]) if call else ()


def check_operation(ref: Ref, spec: pb.OperationSpec, view: StateReader) -> list[Fault]:
    """Return the faults of an operation request."""
    faults = [Fault(ref, field, message) for field, message in field_rules.check(spec, "spec")]
    faults.extend(
        Fault(
            ref,
            f"spec.{field}",
            msg(
                "validation.operation_field_missing",
                "is missing: type {type} requires it",
                type=pb.OperationSpec.Type.Name(spec.type),
            ),
        )
        for field in _REQUIRED_FIELDS.get(spec.type, ())
        if not getattr(spec, field)
    )
    if spec.type == pb.OperationSpec.Fence or spec.by or spec.HasField("fencing"):
        return [
            Fault(
                ref,
                "spec.type",
                msg(
                    "validation.fence_by_leader_only",
                    "only the leader can request Fence: configure fencing with kind Fencing",
                ),
            )
        ]
    if spec.type != pb.OperationSpec.Run and (spec.command or spec.user or spec.HasField("timeout")):
        faults.append(
            Fault(
                ref,
                "spec.command",
                msg("validation.operation_type_only", "is valid only for type{en_s} {names}", en_s="", names="Run"),
            )
        )
    for field, allowed_types in _TYPE_SPECIFIC_FIELDS.items():
        if (spec.HasField(field) if field != "cancels" else spec.cancels) and spec.type not in allowed_types:
            types = ", ".join(pb.OperationSpec.Type.Name(allowed) for allowed in allowed_types)
            faults.append(
                Fault(
                    ref,
                    f"spec.{field}",
                    msg(
                        "validation.operation_type_only",
                        "is valid only for type{en_s} {names}",
                        en_s="s" * (len(allowed_types) > 1),
                        names=types,
                    ),
                )
            )
    if spec.type == pb.OperationSpec.Run and spec.group:
        faults.append(
            Fault(ref, "spec.group", msg("validation.run_with_group", "a command runs on a node: omit the group"))
        )
    if spec.type in MAINTENANCE_TYPES and bool(spec.group) == bool(spec.node):
        faults.append(Fault(ref, "spec.group", msg("validation.group_or_node", "specify either a group or a node")))
    if spec.type == pb.OperationSpec.RestartProcess:
        faults.extend(_check_process_restart(ref, spec))
    if sum(len(word.encode()) for word in spec.command) > MAX_COMMAND_BYTES:
        faults.append(
            Fault(
                ref,
                "spec.command",
                msg(
                    "validation.command_too_long",
                    "is longer than {maximum} bytes: put the command in a script",
                    maximum=MAX_COMMAND_BYTES,
                ),
            )
        )
    if faults:
        return faults
    group = view.group(spec.group) if spec.group else None
    if spec.group and group is None:
        faults.append(
            Fault(
                ref,
                "spec.group",
                msg("api.group_not_found", t"group {spec.group!r} does not exist"),
                missing_group=spec.group,
            )
        )
    if spec.node and view.node(spec.node) is None:
        faults.append(Fault(ref, "spec.node", msg("api.node_not_found", t"node {spec.node!r} does not exist")))
    elif spec.node and group is not None and spec.node not in [candidate.name for candidate in group.spec.nodes]:
        candidates = ", ".join(candidate.name for candidate in group.spec.nodes)
        faults.append(
            Fault(
                ref,
                "spec.node",
                msg(
                    "validation.node_not_candidate",
                    "group {group!r} cannot run on {node!r}, only on {names}",
                    group=spec.group,
                    node=spec.node,
                    names=candidates,
                ),
            )
        )
    if spec.type == pb.OperationSpec.Resolve and spec.role not in ("active", "standby"):
        faults.append(
            Fault(
                ref,
                "spec.role",
                msg(
                    "field.unknown_value",
                    "{value} is unknown: use one of {names}",
                    value=repr(spec.role),
                    names=", ".join(("active", "standby")),
                ),
            )
        )
    if spec.step and group is not None:
        names = [member.name for member in view.members_of(spec.group) if member.kind in RESOURCE_KINDS]
        if spec.step not in names:
            faults.append(
                Fault(
                    ref,
                    "spec.step",
                    msg(
                        "validation.unknown_step",
                        "group {group!r} has no resource {name!r}",
                        group=spec.group,
                        name=spec.step,
                    ),
                )
            )
    return faults


def _check_process_restart(ref: Ref, spec: pb.OperationSpec) -> Iterator[Fault]:
    if spec.role not in ("", *_PROCESSES):
        yield Fault(
            ref,
            "spec.role",
            msg(
                "validation.unknown_process",
                "{name!r} is not a hasys process: use one of {names}",
                name=spec.role,
                names=", ".join(_PROCESSES),
            ),
        )
    if spec.group:
        yield Fault(ref, "spec.group", msg("validation.process_with_group", "a process runs on a node: omit the group"))
