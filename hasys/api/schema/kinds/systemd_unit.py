"""The SystemdUnit kind: a service that systemd runs."""

from hasys.api.schema.kinds.base import RESTARTS_COLUMN, Column, ResourceKind, RestartRole
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model import cluster_level
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb


def _required_cluster_level(unit: pb.SystemdUnit) -> tuple[str, int] | None:
    if unit.spec.runs_in:
        return msg("feature.unit_runs_in", "a SystemdUnit with runsIn"), cluster_level.APPLICATIONS
    if unit.spec.HasField("on_success"):
        return msg("feature.unit_on_success", "a SystemdUnit with onSuccess"), cluster_level.APPLICATIONS
    return None


KIND = ResourceKind[pb.SystemdUnit](
    name="SystemdUnit",
    field="systemd_unit",
    plural="systemdunits",
    aliases=("unit", "units"),
    message=pb.SystemdUnit,
    claims=lambda unit: {"unit": unit.spec.unit},
    editable=("startTimeout", "stopTimeout", "checkInterval", "restart"),
    start_duration=lambda unit: duration_field_seconds(unit.spec, "start_timeout"),
    feature_level=_required_cluster_level,
    can_freeze=lambda resource: True,
    restart_role=lambda resource: RestartRole.PROGRAM,
    columns=(Column("UNIT", lambda unit: unit.spec.unit),),
    status_columns=(RESTARTS_COLUMN,),
    needs_software=True,
)
