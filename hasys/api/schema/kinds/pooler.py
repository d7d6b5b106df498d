"""The Pooler kind: a PgBouncer in front of a PostgreSQL of another group."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.base import Column, MissingReference, Ref, ResourceKind, RestartRole
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.schema.field_rules import Problem
    from hasys.api.schema.post_apply_state_checks import PendingState

DEFAULT_PORT = 6432
_RESERVED_SETTINGS = (
    "admin_users", "auth_", "conffile", "listen_addr", "listen_port", "logfile", "pidfile", "pool_mode",
    "server_login_retry", "unix_socket_", "user",
)  # fmt: skip
"""The prefixes of the settings on which pausing, authentication or the supervision of the process depends."""


def port_of(spec: pb.PoolerSpec) -> int:
    """Return the port on which the pooler accepts clients."""
    return spec.port or DEFAULT_PORT


def _check_spec(pooler: pb.Pooler) -> Iterator[Problem]:
    if pooler.spec.database_group == pooler.metadata.group:
        yield (
            "spec.databaseGroup",
            msg(
                "validation.pooler_in_database_group",
                "must not be the pooler's own group, because connections do not survive a move of the pooler",
            ),
        )
    for name, value in sorted(pooler.spec.settings.items()):
        if name.lower().startswith(_RESERVED_SETTINGS):
            yield f"spec.settings.{name}", msg("validation.pooler_reserved_setting", "is managed by hasys; remove it")
        elif not value.isprintable():
            yield f"spec.settings.{name}", msg("validation.pooler_setting_not_one_line", "must be one line of text")


def _check_against_state(ref: Ref, pooler: pb.Pooler, state: PendingState) -> Iterator[Problem | MissingReference]:
    spec = pooler.spec
    group, database_group = state.group(ref.group), state.group(spec.database_group)
    if database_group is None or Ref("PostgreSQL", spec.database_group, spec.database) not in state.resources_of_group(
        spec.database_group
    ):
        yield (
            "spec.database",
            msg(
                "validation.pooler_unknown_database",
                "group {group!r} has no PostgreSQL {name!r}; list the databases with 'hasys config get postgresql'",
                group=spec.database_group,
                name=spec.database,
            ),
            spec.database_group,
        )
    elif group is not None and (
        others := {node.name for node in group.spec.nodes} - {node.name for node in database_group.spec.nodes}
    ):
        yield (
            "spec.databaseGroup",
            msg(
                "validation.pooler_node_without_replica",
                "a pooler runs only on nodes of its database; remove {names} from group {group!r}",
                names=", ".join(sorted(others)),
                group=ref.group,
            ),
        )


KIND = ResourceKind[pb.Pooler](
    name="Pooler",
    field="pooler",
    plural="poolers",
    aliases=("pgbouncer",),
    message=pb.Pooler,
    check_spec=_check_spec,
    check_in_state=_check_against_state,
    farm_obstacle=msg("validation.farm_pooler", "a pooler runs on one node at a time"),
    used_groups=lambda pooler: (pooler.spec.database_group,),
    editable=("pauseTimeout",),
    can_freeze=lambda resource: True,
    restart_role=lambda resource: RestartRole.PROGRAM,
    columns=(
        Column("DATABASE", lambda pooler: f"{pooler.spec.database_group}/{pooler.spec.database}"),
        Column("PORT", lambda pooler: str(port_of(pooler.spec))),
    ),
)
