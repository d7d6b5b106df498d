"""The Command kind: a command that runs at each start, with an undo command for each stop."""

from __future__ import annotations

from hasys.api.schema.kinds.base import Column, ResourceKind, format_argv
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.v1 import objects_pb2 as pb

KIND = ResourceKind[pb.CommandStep](
    name="Command",
    field="command",
    plural="commands",
    aliases=("cmd", "cmds"),
    message=pb.CommandStep,
    editable=("run.timeout", "undo.timeout"),
    start_duration=lambda step: duration_field_seconds(step.spec.run, "timeout"),
    columns=(Column("COMMAND", lambda step: format_argv(step.spec.run.command)),),
)
