"""The Database kind: a database server that commands start, stop and check."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.application import check_start_is_fenced
from hasys.api.schema.kinds.base import RESTARTS_COLUMN, Column, Ref, ResourceKind, RestartRole, format_argv
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState


def _check_in_state(ref: Ref, database: pb.Database, state: PendingState) -> Iterator[Problem]:
    specs = database.spec, (state.stored.get(ref) or pb.Object()).database.spec
    return check_start_is_fenced(ref, state, *((spec.start, spec.runs_in) for spec in specs))


KIND = ResourceKind[pb.Database](
    name="Database",
    field="database",
    plural="databases",
    aliases=("db", "dbs"),
    message=pb.Database,
    farm_obstacle=msg("validation.farm_database", "every node would start it with its own data"),
    check_in_state=_check_in_state,
    editable=("startTimeout", "stopTimeout", "statusTimeout", "checkInterval", "restart"),
    stop_timeout=lambda resource: duration_field_seconds(resource.spec, "stop_timeout"),
    start_duration=lambda database: duration_field_seconds(database.spec, "start_timeout"),
    can_freeze=lambda resource: True,
    restart_role=lambda resource: RestartRole.PROGRAM,
    columns=(
        Column("START", lambda database: format_argv(database.spec.start)),
        Column("USER", lambda database: database.spec.user),
    ),
    status_columns=(RESTARTS_COLUMN,),
    needs_software=True,
)
