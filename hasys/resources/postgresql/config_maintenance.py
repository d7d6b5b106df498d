"""Keep hasys's settings in effect on a running server: refresh them, undo overrides, and work around errors.

An override comes from ``ALTER SYSTEM`` or from lines that follow hasys's file.

While one line of the user's configuration files cannot be parsed, PostgreSQL reloads no configuration file at all,
including those of hasys. A lost synchronous standby could then not be dropped, and commits would wait for it. Until the
line is corrected, the server is therefore given its current values in place of the user's files.
"""

import logging
from contextlib import suppress
from typing import NoReturn

import anyio

from hasys.model.coded_messages import msg
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.settings import CONDITIONAL_SETTINGS, ManagedConfig
from hasys.resources.postgresql.sql_session import QueryFailed, Session

log = logging.getLogger(__name__)

REFRESH_SECONDS = 10.0
"""The interval between refreshes on a primary."""
_USER_VALUES_QUERY = """
select lower(name), setting from pg_file_settings
where lower(name) = any($2::text[]) and sourcefile <> all($1::text[]) order by seqno
"""
_TRUE_VALUES = ("on", "true", "yes", "1")
_OVERRIDE_QUERY = """
select coalesce(bool_or(source <> 'configuration file' or sourcefile <> all($1::text[])), false) from pg_settings
where name = $2
"""
"""A query for whether a setting comes from outside the given files. It returns false if the source is not visible."""
CHECK_SECONDS = 10.0
"""The interval between checks for errors."""
_FIRST_ERROR_QUERY = """
select sourcefile || ', line ' || sourceline || ': ' || error from pg_file_settings
where error is not null and error <> 'setting could not be applied' and sourcefile is not null order by seqno limit 1
"""
"""A query for the first error that blocks a reload.

A value that is rejected or needs a restart does not block the other settings. A row without a file stands for a setting
that was removed and keeps its value until a restart.
"""
_USER_SETTINGS_QUERY = (
    "select name, setting from pg_settings where source = 'configuration file' and sourcefile <> all($1::text[])"
)


async def refresh_primary_config_forever(context: ReplicaContext) -> NoReturn:
    """Refresh the settings until cancelled. This is a separate task because it reads the WAL disk, which may hang."""
    while True:
        await anyio.sleep(REFRESH_SECONDS)
        with suppress(QueryFailed):  # Other tasks decide whether the server has failed.
            await refresh_config(context, context.server.shared_session)
            await _replace_standby_signal(context)


async def _replace_standby_signal(context: ReplicaContext) -> None:
    """Convert a primary that Patroni or an earlier version has promoted, and renew a lock that someone has removed."""
    try:
        await context.cluster.threads.run(control_data.replace_standby_signal, context.cluster)
    except OSError as e:  # The next call retries.
        log.warning("cannot lock the start of %s: %s", context.cluster.name, e)


async def refresh_standby_config(context: ReplicaContext) -> None:
    """Refresh the settings and the access rules once. Raise ``QueryFailed`` on failure."""
    await refresh_config(context, context.server.session, access=True)


async def refresh_config(context: ReplicaContext, session: Session, *, access: bool = False) -> None:
    """Bring hasys's settings up to date on a running server. Raise ``QueryFailed`` on failure.

    This adapts WAL retention to the free space, applies what the spec requires, drops overrides that the user's own
    values have made unnecessary, and keeps other starts disabled.
    """
    rows = await session.query(_USER_VALUES_QUERY, context.settings.managed_paths, ["ssl", *CONDITIONAL_SETTINGS])
    user_values = {row[0]: row[1] for row in rows}
    has_certificate = user_values.pop("ssl", "").lower() in _TRUE_VALUES
    try:
        if await context.cluster.threads.run(context.settings.refresh, has_certificate, user_values):
            context.server.reload()
        await _reset_altered_requirements(context, session)
        if access and await context.cluster.threads.run(context.settings.write_access_rules, ()):
            context.server.reload()
        # A server that an earlier version of hasys started may still have starts enabled.
        await context.cluster.threads.run(context.settings.disable_autostart)
    except OSError as e:  # The server keeps its current settings, and the next call retries.
        log.warning("cannot refresh the settings of %s: %s", context.cluster.name, e)


async def _reset_altered_requirements(context: ReplicaContext, session: Session) -> None:
    """Undo ``ALTER SYSTEM`` for the settings that the spec requires.

    Other overrides are left to the primary role, which must first tell the store that commits may have been unsafe.
    """
    if required := {setting.name for setting in context.settings.required()}:
        for name in required.intersection(
            await context.cluster.threads.run(context.settings.find_alter_system_overrides)
        ):
            await session.query(f"alter system reset {name}")
            context.settings.unreported_resets.add(name)
            context.server.reload()


async def is_overridden(server: PostgresServer, settings: ManagedConfig, name: str) -> bool:
    """Return whether a value from outside hasys's files is in effect. Raise ``QueryFailed`` on failure."""
    return bool(await server.session.query_value(_OVERRIDE_QUERY, settings.managed_paths, name))


async def restore_managed_precedence(server: PostgresServer, settings: ManagedConfig) -> bool:
    """Make hasys's settings take precedence in a running server, and return whether anything changed.

    Raise ``QueryFailed`` on failure.
    """
    threads = server.cluster.threads
    changed = await threads.run(settings.ensure_included_last)
    for name in await threads.run(settings.find_alter_system_overrides):
        await server.session.query(f"alter system reset {name}")
        settings.unreported_resets.add(name)
        changed = True
    if changed:
        server.reload()
    return changed


async def bypass_config_errors(server: PostgresServer, settings: ManagedConfig) -> str:
    """Make sure that the server can reload hasys's settings. Return the error's location and advice, or "".

    Raise ``QueryFailed`` on failure.
    """
    before = settings.read_main_file()
    settings.write_main_file()
    errors = await server.session.query(_FIRST_ERROR_QUERY)  # This parses the files again without applying them.
    if errors:
        settings.write_main_file(await _current_user_settings(server, settings))
    if settings.read_main_file() != before:
        server.reload()
    return (
        msg(
            "postgresql.config_error",
            "{output}; until you correct this, PostgreSQL keeps its old settings and cannot restart",
            output=errors[0][0],
        )
        if errors
        else ""
    )


async def _current_user_settings(server: PostgresServer, settings: ManagedConfig) -> dict[str, str]:
    """Return the values that the user's files had when the server last loaded them."""
    session = Session(server.cluster, server_defaults=True)
    try:
        await session.query("begin isolation level read committed")  # The user's default may not work on a standby.
        rows = await session.query(_USER_SETTINGS_QUERY, settings.managed_paths)
    finally:
        session.close()
    return {row["name"]: row["setting"] for row in rows}
