"""The Delay kind: a pause between two steps of a start."""

from hasys.api.schema.kinds.base import Column, ResourceKind, RestartRole
from hasys.api.schema.protobuf_time_conversion import format_duration, seconds
from hasys.v1 import objects_pb2 as pb

KIND = ResourceKind[pb.Delay](
    name="Delay",
    field="delay",
    plural="delays",
    aliases=(),
    message=pb.Delay,
    editable=("duration",),
    start_duration=lambda delay: seconds(delay.spec.duration),
    can_freeze=lambda resource: True,
    restart_role=lambda delay: RestartRole.STEP,
    columns=(Column("DURATION", lambda delay: format_duration(delay.spec.duration)),),
)
