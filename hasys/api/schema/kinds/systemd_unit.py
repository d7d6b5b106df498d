"""The SystemdUnit kind: a service that systemd runs."""

from hasys.api.schema.kinds.base import RESTARTS_COLUMN, Column, ResourceKind, RestartRole
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.v1 import objects_pb2 as pb

KIND = ResourceKind[pb.SystemdUnit](
    name="SystemdUnit",
    field="systemd_unit",
    plural="systemdunits",
    aliases=("unit", "units"),
    message=pb.SystemdUnit,
    claims=lambda unit: {"unit": unit.spec.unit},
    editable=("startTimeout", "stopTimeout", "checkInterval", "restart"),
    stop_timeout=lambda resource: duration_field_seconds(resource.spec, "stop_timeout"),
    start_duration=lambda unit: duration_field_seconds(unit.spec, "start_timeout"),
    can_freeze=lambda resource: True,
    restart_role=lambda resource: RestartRole.PROGRAM,
    columns=(Column("UNIT", lambda unit: unit.spec.unit),),
    status_columns=(RESTARTS_COLUMN,),
    needs_software=True,
)
