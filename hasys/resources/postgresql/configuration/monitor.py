"""The periodic task that shares a replica's configuration, and reports pending restarts, errors and warnings."""

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress

import anyio

from hasys.api.schema.prose_fields import set_prose
from hasys.linux.listening_sockets import read_listening_sockets
from hasys.model.coded_messages import msg
from hasys.model.postgresql_endpoints import has_wildcard_for, listens_on
from hasys.model.unsafe_postgresql_settings import ROLE_SETTINGS_QUERY, find_warnings
from hasys.resources.disk_threads import AccessTimeout, DiskThreadPool
from hasys.resources.postgresql import debian_units
from hasys.resources.postgresql.configuration import validation
from hasys.resources.postgresql.configuration.local_files import Snapshot
from hasys.resources.postgresql.configuration.pending_restarts import find_pending_restart
from hasys.resources.postgresql.configuration.syntax import last_values
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.planned_restart import SERVING_STATES
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

POLL_SECONDS = 1.0
"""The interval between checks for changed files. A change within this time before a power loss is not published."""
REPORT_SECONDS = 5.0
"""The interval between checks of the server's settings while no file changes."""
_PART = "config"
_IS_FULL_QUERY = """
select count(*) >= current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
  - coalesce(current_setting('reserved_connections', true)::int, 0)
from pg_stat_activity where backend_type = 'client backend'
"""
_ACTIVE_STATES = (*SERVING_STATES, ReplicaState.PROMOTING)
"""A primary whose commits wait for its first standby is still promoting, and that standby needs the configuration."""


async def monitor_configuration(context: ReplicaContext, get_primary: Callable[[], Peer | None] | None = None) -> None:
    """Run until cancelled. ``get_primary`` is given on a standby only."""
    sharing, session = context.config_sharing, context.server.shared_session
    reported: tuple[Snapshot, str, str] | None = None
    report_at, has_redirected_units = 0.0, False
    while True:
        await anyio.sleep(POLL_SECONDS)
        _report_resets(context)
        if context.status.state not in _ACTIVE_STATES:
            context.details.set(_PART, _to_details(context, pb.PostgreSQLConfig(), ()))
            reported = None
            continue
        with suppress(QueryFailed):  # The role reports why the server does not answer.
            if get_primary is not None:
                await sharing.receive(session, get_primary())
            elif context.status.state is ReplicaState.PRIMARY or not await is_standby(session):
                await sharing.publish(session)
            sharing.report_end_of_refusal()
            try:
                current = await sharing.read_files(), sharing.revision, sharing.error
            except AccessTimeout as e:
                context.details.set(
                    _PART, _to_details(context, pb.PostgreSQLConfig(), () if sharing.error else [str(e)])
                )
                reported = None
                continue
            if current != reported or anyio.current_time() >= report_at:
                await report_configuration(context, session)
                reported, report_at = current, anyio.current_time() + REPORT_SECONDS
        if not has_redirected_units:
            await _redirect_units(context)
            has_redirected_units = True


def _report_resets(context: ReplicaContext) -> None:
    if names := context.settings.unreported_resets.copy():  # A disk thread may add more.
        context.settings.unreported_resets.difference_update(names)
        context.record_event("SettingsOverridden", ", ".join(sorted(names)))


async def _redirect_units(context: ReplicaContext) -> None:
    names = context.quarantine_writer.group, context.quarantine_writer.resource, context.node
    try:
        await DiskThreadPool().run(debian_units.redirect, context.cluster, *names)
    except OSError as e:
        log.warning("cannot make 'systemctl reload postgresql' act on %s: %s", context.cluster.name, e)


async def is_standby(session: Session) -> bool:
    return bool(await session.query_value("select pg_is_in_recovery()"))


async def report_configuration(context: ReplicaContext, session: Session) -> None:
    """Update the replica's details from the running server. Raise ``QueryFailed`` or ``OSError`` on failure."""
    sharing = context.config_sharing
    snapshot = await sharing.read_files()
    config = pb.PostgreSQLConfig(pending_restart=(await find_pending_restart(session)).names)
    is_primary = context.status.state is ReplicaState.PRIMARY
    roles = [row[0] for row in await session.query(ROLE_SETTINGS_QUERY)] if is_primary else []
    warnings = list(find_warnings(snapshot.values, roles))
    if snapshot.file_set.error and not sharing.error:
        warnings.append(snapshot.file_set.error)
    if await session.query_value(_IS_FULL_QUERY):
        warnings.append(
            msg(
                "postgresql_config.connections_exhausted",
                "all connections are in use, so PostgreSQL refuses new clients; shrink the pools of the applications, "
                "raise max_connections, or run 'hasys postgresql pooler {group}'",
                group=context.quarantine_writer.group,
            )
        )
    if addresses := await _find_unserved_addresses(context, session):
        warnings.append(
            msg(
                "postgresql_config.address_not_served",
                "PostgreSQL refuses connections to the virtual IP {addresses}; check pg_hba.conf, set "
                "listen_addresses to '*' on every node, and run 'hasys postgresql restart {group}'",
                addresses=", ".join(addresses),
                group=context.quarantine_writer.group,
            )
        )
    if is_primary and not sharing.is_enabled and last_values(snapshot.file_set.auto_lines):
        warnings.append(
            msg(
                "postgresql_config.alter_system_not_shared",
                "changes made with ALTER SYSTEM do not reach the standbys; run 'hasys postgresql config share {group}'",
                group=context.quarantine_writer.group,
            )
        )
    if not (is_primary and sharing.is_enabled):  # Otherwise the check before each publication reports them.
        warnings += (await validation.find_rule_errors(session, context.cluster.version)).values()
    elif snapshot.file_set.external:
        warnings.append(
            msg(
                "postgresql_config.external_include",
                "{path} is outside {directory}, so it is not copied to the standbys",
                path=snapshot.file_set.external[0],
                directory=context.cluster.config.parent,
            )
        )
    context.details.set(_PART, _to_details(context, config, warnings))


async def _find_unserved_addresses(context: ReplicaContext, session: Session) -> list[str]:
    """Return the virtual IPs on which the server does not listen. A standby keeps its sockets when it is promoted."""
    setting, port = (await session.query("select current_setting('listen_addresses'), current_setting('port')::int"))[0]
    if not (addresses := [address for address in context.get_virtual_ips() if not has_wildcard_for(setting, address)]):
        return []
    # The setting can contain host names, and addresses to which the server could not bind.
    sockets = await context.cluster.threads.run(lambda: list(read_listening_sockets()))
    bound = ",".join(host for protocol, host, number, _ in sockets if (protocol, number) == ("tcp", port))
    return [address for address in addresses if not listens_on(bound, address)]


def _to_details(context: ReplicaContext, config: pb.PostgreSQLConfig, warnings: Sequence[str]) -> pb.PostgreSQLReplica:
    sharing = context.config_sharing
    config.shared, config.revision = sharing.is_enabled, sharing.revision
    set_prose(config, error=sharing.error, warnings=warnings)
    return pb.PostgreSQLReplica(config=config)
