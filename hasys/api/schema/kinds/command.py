"""The Command kind: a command that runs at each start, with an undo command for each stop."""

from collections.abc import Iterator

from hasys.api.schema.kinds.base import Column, ResourceKind, RestartRole, format_argv
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb


def _check_spec(step: pb.CommandStep) -> Iterator[tuple[str, str]]:
    if step.spec.HasField("standby") and step.spec.HasField("undo"):
        yield "spec.undo", msg("validation.undo_with_standby", "cannot be combined with standby: remove one of the two")
    if step.spec.HasField("fault") and not step.spec.HasField("standby"):
        yield "spec.standby", msg("validation.fault_without_standby", "is missing: it runs when a fault ends")
    elif step.spec.standby_needs_active and not step.spec.HasField("standby"):
        yield "spec.standby", msg("validation.standby_missing", "is missing: add it, or remove standbyNeedsActive")


def _start_duration(step: pb.CommandStep) -> float:
    """Return the sum of the timeouts, because ``run`` may have to wait for the scripts of the other roles."""
    others = [script for script in (step.spec.standby, step.spec.fault) if script.command]
    return sum(duration_field_seconds(script, "timeout") for script in (step.spec.run, *others))


KIND = ResourceKind[pb.CommandStep](
    name="Command",
    field="command",
    plural="commands",
    aliases=("cmd", "cmds"),
    message=pb.CommandStep,
    editable=("run.timeout", "undo.timeout", "standby.timeout", "fault.timeout"),
    stop_timeout=lambda step: duration_field_seconds(step.spec.undo, "timeout") if step.spec.HasField("undo") else 0.0,
    start_duration=_start_duration,
    check_spec=_check_spec,
    can_freeze=lambda command: not command.spec.HasField("standby"),  # Its programs run outside the fence.
    restart_role=lambda step: RestartRole.PROGRAM if step.spec.HasField("undo") else RestartRole.STEP,
    columns=(Column("COMMAND", lambda step: format_argv(step.spec.run.command)),),
)
