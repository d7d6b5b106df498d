"""The actions that ``hasys postgresql config``, ``reload`` and ``restart`` request of one replica.

Every function raises ``HasysError`` on failure.
"""

import re
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace

import anyio

from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused
from hasys.model.postgresql_settings import PendingRestart, Setting, SettingSource
from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql import config_maintenance
from hasys.resources.postgresql.configuration import local_files, merging, monitor, validation
from hasys.resources.postgresql.configuration.file_set import AUTO, ConfigFile, FileKind
from hasys.resources.postgresql.configuration.pending_restarts import find_pending_restart
from hasys.resources.postgresql.configuration.syntax import INCLUDE_DIRECTIVES, last_values, split_lines, with_values
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.planned_restart import SERVING_STATES
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.settings import ManagedConfig
from hasys.resources.postgresql.sql_session import Session
from hasys.resources.postgresql.standby_required_limits import insufficient_limits
from hasys.util.waiting import Attempts

POLL_SECONDS = 0.05
RELOAD_TIMEOUT_SECONDS = 10.0
LIMIT_TIMEOUT_SECONDS = 30.0
"""The time within which a standby must replay the lowered limits of its primary."""
_NAME = re.compile(r"[a-z_][a-z0-9_]*(\.[a-z_][a-z0-9_$]*)*")
_SECRET_NAME = re.compile(r"command|conninfo|passw|passphrase|secret|token|key$")
"""The parameters whose values are not shown, because the output of a request is stored. Custom ones are hidden too."""
_HIDDEN_VALUE = "(hidden)"

_ROLES = msg("postgresql_override.roles", "hasys chooses the primary and its standbys")
_DURABILITY = msg("postgresql_override.durability", "commits must survive a power loss")
_LEFTOVER = msg("postgresql_override.leftover", "a leftover value would affect the standby")
_REPLICATION = msg("postgresql_override.replication", "your value does not allow replication or failover")
_TLS = msg("postgresql_override.tls", "replication uses TLS, which your files do not turn on")
_TIMING = msg("postgresql_override.timing", "a standby must reconnect quickly")
_SLOTS = msg("postgresql_override.slots", "replication slots must survive a failover")
_OVERRIDE_REASONS = {
    **dict.fromkeys(("fsync", "full_page_writes"), _DURABILITY),
    **dict.fromkeys(("archive_cleanup_command", "recovery_end_command"), _LEFTOVER),
    **{f"recovery_target{what}": _LEFTOVER for what in ("", "_name", "_time", "_xid", "_lsn")},
    **dict.fromkeys(("wal_level", "max_wal_senders", "listen_addresses"), _REPLICATION),
    **dict.fromkeys(("ssl", "ssl_cert_file", "ssl_key_file"), _TLS),
    **dict.fromkeys(("wal_receiver_timeout", "wal_receiver_status_interval", "wal_retrieve_retry_interval"), _TIMING),
    **dict.fromkeys(("hot_standby_feedback", "sync_replication_slots", "synchronized_standby_slots"), _SLOTS),
    "wal_log_hints": msg("postgresql_override.rewind", "pg_rewind needs it"),
    "hot_standby": msg("postgresql_override.monitoring", "hasys monitors the standbys"),
    "restart_after_crash": msg("postgresql_override.restart", "hasys restarts the server"),
    "recovery_init_sync_method": msg("postgresql_override.recovery", "crash recovery is faster"),
}


@asynccontextmanager
async def _connect(context: ReplicaContext) -> AsyncIterator[Session]:
    if context.status.state not in SERVING_STATES:
        raise Refused(_not_serving_message(context))
    try:
        yield context.server.shared_session
    except OSError as e:
        raise TemporaryError(concat(context.cluster.config.parent, ": ", e)) from None


async def list_settings(context: ReplicaContext) -> list[Setting]:
    """Return every parameter that a file sets or that waits for a restart, sorted by name."""
    async with _connect(context) as session:
        snapshot = await context.config_sharing.read_files()
        forced, defaults = await context.cluster.threads.run(_read_managed_values, context)
        pending = (await find_pending_restart(session)).names
        known = {row[0]: row[1] for row in await session.query("select lower(name), vartype from pg_settings")}
        running = {name: await session.query_value("select current_setting($1)", name) for name in pending}
    auto, node = last_values(snapshot.file_set.auto_lines), snapshot.node_overrides
    settings = []
    for name in sorted({*snapshot.values, *forced, *defaults, *pending}):
        value, reason = snapshot.values.get(name, ""), ""
        if name in forced and name not in auto:
            value, source, reason = forced[name], SettingSource.HASYS, _reason_for_override(context.settings, name)
        elif name not in snapshot.values:
            value, source = defaults.get(name, ""), SettingSource.DEFAULT
        elif (name in node and name not in auto) or merging.is_node_setting(name, value):
            source = SettingSource.NODE
        else:
            source = SettingSource.ALTER_SYSTEM if name in auto else SettingSource.FILE
        is_secret = name not in known or (known[name] == "string" and _SECRET_NAME.search(name))
        shown = _HIDDEN_VALUE if is_secret and value and source is not SettingSource.HASYS else value[:200]
        settings.append(Setting(name, shown, source, running.get(name), reason))
    return settings


def _read_managed_values(context: ReplicaContext) -> tuple[dict[str, str], dict[str, str]]:
    """Return the values that hasys forces, and its defaults."""
    forced, defaults = context.settings.read_managed_settings()
    return last_values(split_lines(forced)), last_values(split_lines(defaults))


async def change_settings(context: ReplicaContext, changes: Mapping[str, str | None], *, node_only: bool) -> None:
    """Set parameters, or reset those whose value is None. Nothing changes unless the server accepts all of them.

    The values go to this node's own file, or else to postgresql.auto.conf. ``ALTER SYSTEM`` is not used: it takes one
    parameter at a time, and accepts libraries without which the server can no longer start.
    """
    sharing = context.config_sharing
    async with _connect(context) as session:
        if not node_only and context.status.state is not ReplicaState.PRIMARY:
            raise Refused(msg("postgresql_config.not_primary", "the replica is no longer the primary; try again"))
        async with context.config_sharing.edit_lock:
            await _write_checked_values(context, changes, node_only=node_only)
        if node_only:
            await config_maintenance.refresh_config(context, session)  # This includes a file that is new.
        else:
            await sharing.stop_hiding(set(changes))
            await sharing.publish(session, now=True)


async def repair_settings(context: ReplicaContext, changes: Mapping[str, str | None], *, node_only: bool) -> None:
    """Like :func:`change_settings`, but without a server. The change stays if this node becomes the primary."""
    if context.status.state in (ReplicaState.COPYING, ReplicaState.REWINDING):
        raise Refused(_not_serving_message(context))
    try:
        async with context.config_sharing.edit_lock:
            await _write_checked_values(context, changes, node_only=node_only)
        await context.config_sharing.record_repair({} if node_only else changes)
    except OSError as e:
        raise TemporaryError(concat(context.cluster.config.parent, ": ", e)) from None
    if context.server.is_running() and not context.server.is_starting:
        context.server.reload()


async def _write_checked_values(context: ReplicaContext, changes: Mapping[str, str | None], *, node_only: bool) -> None:
    sharing, settings = context.config_sharing, context.settings
    forced = await context.cluster.threads.run(settings.forced_names)
    for name, value in changes.items():
        _check_is_changeable(context, name, value, forced, node_only=node_only)
    snapshot = await sharing.read_files()
    file_set, node_text = snapshot.file_set, snapshot.node_text
    if file_set.error:  # The file that is about to be replaced may be the one that was not read.
        raise Refused(msg("postgresql_config.rejected", "{cause}; nothing was changed", cause=file_set.error))
    for name in (name for name, value in changes.items() if value is None and name not in snapshot.values):
        if "." not in name and not await context.cluster.threads.run(validation.is_parameter, settings, name):
            raise Refused(_invalid_name_message(name))
    if node_only:
        path, text = settings.node_file, with_values(node_text, dict(changes))
        node_text = text
    else:
        auto = file_set.files.get(AUTO, ConfigFile(FileKind.SETTINGS, ""))
        path, text = context.cluster.data / AUTO, with_values(auto.text, dict(changes))
        file_set = replace(file_set, files=file_set.files | {AUTO: replace(auto, text=text)})
    # PostgreSQL checks only the last value of a parameter, which is either the node's or the shared one.
    lines = [*file_set.lines, *file_set.auto_lines, *split_lines(node_text)]
    shared_last = lines if node_only else local_files.effective_lines(file_set, node_text)
    for checked in dict.fromkeys((tuple(lines), tuple(shared_last))):
        if error := await context.cluster.threads.run(validation.find_settings_error, settings, checked):
            raise Refused(msg("postgresql_config.rejected", "{cause}; nothing was changed", cause=error))
    if error := await _find_slot_conflict(context, local_files.effective_lines(file_set, node_text)):
        raise Refused(msg("postgresql_config.rejected", "{cause}; nothing was changed", cause=error))
    # A new snapshot is no edit: another task may have taken it, or hasys may have rewritten its own lines.
    latest = await sharing.read_files()
    if (latest.file_set, latest.node_text) != (snapshot.file_set, snapshot.node_text):
        raise Refused(msg("postgresql_config.concurrent", "the configuration has just been changed; try again"))
    await context.cluster.threads.run(settings.replace_user_text, path, text)


async def _find_slot_conflict(context: ReplicaContext, lines: Sequence[str]) -> str:
    if context.status.state in (ReplicaState.IN_SYNC, ReplicaState.FOLLOWING):
        return ""
    return await context.cluster.threads.run(validation.find_slot_conflict, context.settings, lines)


def _check_is_changeable(
    context: ReplicaContext, name: str, value: str | None, forced: set[str], *, node_only: bool
) -> None:
    if not _NAME.fullmatch(name) or name in INCLUDE_DIRECTIVES:
        raise Refused(_invalid_name_message(name))
    if value is None:
        return
    if name in merging.LOCATION_SETTINGS:
        raise Refused(_location_message(name))
    if name in forced:
        raise Refused(
            msg(
                "postgresql_config.forced",
                "{name} cannot be changed: {reason}",
                name=name,
                reason=_reason_for_override(context.settings, name),
            )
        )
    if not node_only and merging.is_node_setting(name, value):
        raise Refused(msg("postgresql_config.per_node", t"{name} is set on each server separately; add --node"))


def _not_serving_message(context: ReplicaContext) -> str:
    return msg(
        "postgresql_config.not_serving",
        "the replica is {state}; try again when 'hasys postgresql status' shows it running",
        state=context.status.state.value,
    )


def _invalid_name_message(name: str) -> str:
    return msg("postgresql_config.invalid_name", t"{name!r} is not the name of a parameter")


def _location_message(name: str) -> str:
    return msg(
        "postgresql_config.location",
        t"to change {name}, stop the group, edit postgresql.conf on every server, and start the group",
    )


async def reload(context: ReplicaContext, primary: Peer | None) -> PendingRestart:
    """Bring the files up to date, have the server load them, and return what still needs a restart.

    Raise ``Refused`` if the files have an error, because the server could then not be restarted either.
    """
    sharing = context.config_sharing
    async with _connect(context) as session:
        if context.status.state is ReplicaState.PRIMARY:
            await sharing.publish(session, now=True)
        elif primary is not None:
            await sharing.receive_from(primary)
        snapshot = await sharing.read_files()
        lines = local_files.effective_lines(snapshot.file_set, snapshot.node_text)
        errors = [await context.cluster.threads.run(validation.find_settings_error, context.settings, lines)]
        errors.append((await validation.find_rule_errors(session, context.cluster.version)).get(FileKind.HBA, ""))
        errors.append(await _find_slot_conflict(context, lines))
        if any(errors):
            raise Refused(join_texts("; ", filter(None, errors)))
        await config_maintenance.refresh_config(context, session)
        await _reload_and_wait(context, session)
        await monitor.report_configuration(context, session)
        pending = await find_pending_restart(session)
    if sharing.error and context.status.state is not ReplicaState.PRIMARY:
        raise Refused(sharing.error)
    return pending


async def _reload_and_wait(context: ReplicaContext, session: Session) -> None:
    signalled_at = await session.query_value("select clock_timestamp()")
    context.server.reload()
    with anyio.move_on_after(RELOAD_TIMEOUT_SECONDS):
        while not await session.query_value("select pg_conf_load_time() > $1", signalled_at):  # noqa: ASYNC110
            await anyio.sleep(POLL_SECONDS)
        return
    raise TemporaryError(msg("postgresql_config.reload_timeout", "PostgreSQL did not reload; see its log"))


async def restart(context: ReplicaContext, primary: Peer | None, *, wait_for_limits: bool) -> None:
    """Restart the server in place, and return when it serves again.

    With ``wait_for_limits``, a standby first waits until it may start with its configured limits.
    """
    pending = await reload(context, primary)
    if moved := sorted(merging.LOCATION_SETTINGS.intersection(pending.names)):
        raise Refused(_location_message(moved[0]))
    if context.status.state is not ReplicaState.PRIMARY and pending.lowered:
        context.server.check_limits = True
        if wait_for_limits:
            await _wait_for_lowered_limits(context)
    await context.restarter.restart(lambda: context.cluster.threads.run(context.cluster.refresh))
    while context.status.state not in SERVING_STATES:
        if context.status.state in (ReplicaState.BROKEN, ReplicaState.CRASHED, ReplicaState.STOPPED):
            raise Refused(
                msg(
                    "postgresql_config.restart_failed",
                    "PostgreSQL did not start again: {cause}",
                    cause=context.status.message or context.status.state.value,
                )
            )
        await anyio.sleep(POLL_SECONDS)
    async with _connect(context) as session:
        await monitor.report_configuration(context, session)


async def _wait_for_lowered_limits(context: ReplicaContext) -> None:
    async for _ in Attempts(LIMIT_TIMEOUT_SECONDS, 10 * POLL_SECONDS):
        if not (required := await context.cluster.threads.run(insufficient_limits, context.cluster)):
            return
    name, value = min(required.items())
    raise Refused(
        msg(
            "postgresql_config.limit_below_primary",
            t"a standby needs at least the {name} of its primary, which is {value}",
        )
    )


def _reason_for_override(settings: ManagedConfig, name: str) -> str:
    """Return why hasys sets the parameter ``name``."""
    required = {setting.name: setting.reason for setting in settings.required()}
    return required.get(name) or _OVERRIDE_REASONS.get(name, _ROLES)
