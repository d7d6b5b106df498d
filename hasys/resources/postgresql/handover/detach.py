"""Remove the last traces of hasys from a server that Patroni manages again. Every step can be repeated."""

import logging

from hasys.resources.postgresql import control_data, debian_units
from hasys.resources.postgresql.atomic_file_io import read_file
from hasys.resources.postgresql.configuration.syntax import last_values, split_lines, with_values
from hasys.resources.postgresql.control_data import ReplicaMarkerKind
from hasys.resources.postgresql.handover import common, pin
from hasys.resources.postgresql.handover.state import Handover
from hasys.resources.postgresql.hasys_login_role import ensure_login
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.settings import ROLE
from hasys.resources.postgresql.slots import files
from hasys.resources.postgresql.slots.slot import ARCHIVE_SLOT, SLOTS_JSON, parse_slots
from hasys.resources.postgresql.sql_session import QueryFailed

log = logging.getLogger(__name__)

_OWNER_QUERY = "select quote_ident(rolname) from pg_roles where oid = 10"
"""A query for the bootstrap superuser."""


async def detach(context: ReplicaContext) -> bool:
    """Leave the server as Patroni expects it, and do not stop it. Raise ``OSError`` or ``HasysError`` on failure.

    Return False, and change nothing, if the replica belongs to hasys alone.
    """
    cluster, server = context.cluster, context.server
    if (handover := await common.load_handover(context)) is None:
        return not await common.is_configured_by_hasys(context)
    is_running = server.is_running() or await server.locate()
    if is_running:
        await _clean_database(context, handover)
    else:
        await cluster.threads.run(lambda: files.remove_managed_slots(cluster, is_primary=True))
    await cluster.threads.run(_clean_files, context, is_running)
    await context.config_sharing.remove_state()
    server.reload()
    await server.detach()
    return True


async def _clean_database(context: ReplicaContext, handover: Handover) -> None:
    """Drop the slots and the role of hasys. Patroni works with them too, so a failure only causes a warning."""
    cluster, session = context.cluster, context.server.session
    try:
        await ensure_login(context, ())
        copies = (await cluster.threads.run(files.list_copies, cluster)).keys()
        slots = parse_slots(await session.query_value(f"select {SLOTS_JSON}::text")).values()
        own = {slot.name for slot in slots if slot.is_member} | {ARCHIVE_SLOT}
        await common.drop_unused_slots(session, own | (copies - set(handover.permanent_slots)))
        await cluster.threads.run(files.remove_markers, cluster, list(copies))
        if not await session.query_value("select pg_is_in_recovery()"):
            await cluster.threads.run(control_data.remove_signal_files, cluster)
            # A role cannot drop itself.
            await session.query(f"set session authorization {await session.query_value(_OWNER_QUERY)}")
            await session.query(f"drop role if exists {ROLE}")
    except QueryFailed as e:
        log.warning("cannot drop the role %s and its slots in %s; drop them manually: %s", ROLE, cluster.name, e)
    finally:
        context.server.disconnect()


def _clean_files(context: ReplicaContext, is_running: bool) -> None:
    cluster, auto_conf = context.cluster, context.cluster.data / "postgresql.auto.conf"
    if pin.is_pin(last_values(split_lines(text := read_file(auto_conf))).get(pin.SETTING, "")):
        context.settings.replace_user_text(auto_conf, with_values(text, {pin.SETTING: None}))
    control_data.replace_start_lock(cluster)
    debian_units.restore(cluster)
    context.settings.uninstall(keep_main_file=is_running)
    control_data.set_marker(cluster, ReplicaMarkerKind.NONE)
