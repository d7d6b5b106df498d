"""The Application kind: a program that runs in the foreground or is controlled by scripts."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.base import RESTARTS_COLUMN, Column, Ref, ResourceKind, RestartRole, format_argv
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.cgroup_path_validation import find_delegated_start
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState


type _Start = tuple[Sequence[str], Sequence[str]]
"""A start command, and the cgroups of its ``runsIn``."""


def _start_duration(application: pb.Application) -> float:
    spec = application.spec
    return (
        duration_field_seconds(spec.restart, "start_time")
        if spec.HasField("run")
        else duration_field_seconds(spec.start, "timeout")
    )


def _format_command(application: pb.Application) -> str:
    spec = application.spec
    return format_argv(spec.run.command if spec.HasField("run") else spec.start.command)


def _stop_timeout(application: pb.Application) -> float:
    """Without a stop script, a program that detaches gets the default of ``run``."""
    spec = application.spec
    if spec.HasField("stop"):
        return duration_field_seconds(spec.stop, "timeout")
    return duration_field_seconds(spec.run, "stop_timeout")


def _check_spec(application: pb.Application) -> Iterator[tuple[str, str]]:
    # Without that script, the process that retries a thaw would pass for the program.
    if application.spec.HasField("quiesce") and not application.spec.HasField("status"):
        yield "spec.status", msg("validation.quiesce_without_status", "is missing: add it, or remove quiesce")


def check_start_is_fenced(
    ref: Ref,
    state: PendingState,
    start: _Start,
    stored: _Start,
) -> Iterator[Problem]:
    """A start that is stored or comes from a backup is accepted. Its group does not fail over by itself."""
    command, stored_command = (
        "" if runs_in else find_delegated_start(" ".join(argv)) for argv, runs_in in (start, stored)
    )
    if command and not stored_command and not state.is_being_restored(ref.group):
        message = msg(
            "validation.start_outside_fence",
            t"is missing: a fence could not kill what '{command}' starts, so two nodes could run it; name its cgroup, "
            t"or use the module docker or kvm",
        )
        yield "spec.runsIn", message


def _check_in_state(ref: Ref, application: pb.Application, state: PendingState) -> Iterator[Problem]:
    specs = application.spec, (state.stored.get(ref) or pb.Object()).application.spec
    return check_start_is_fenced(
        ref, state, *((spec.run.command or spec.start.command, spec.runs_in) for spec in specs)
    )


KIND = ResourceKind[pb.Application](
    name="Application",
    field="application",
    plural="applications",
    aliases=("app", "apps"),
    message=pb.Application,
    editable=("run.stopTimeout", "start.timeout", "stop.timeout", "status.timeout", "checkInterval", "restart"),
    check_spec=_check_spec,
    check_in_state=_check_in_state,
    stop_timeout=_stop_timeout,
    start_duration=_start_duration,
    quiesce=lambda resource: resource.spec.quiesce if resource.spec.HasField("quiesce") else None,
    drill=lambda resource: resource.spec.drill if resource.spec.HasField("drill") else None,
    can_freeze=lambda resource: True,
    restart_role=lambda resource: RestartRole.PROGRAM,
    columns=(Column("COMMAND", _format_command),),
    status_columns=(RESTARTS_COLUMN,),
    needs_software=True,
)
