"""Turn the copies of replication slots into real slots when a standby is promoted.

A logical WAL sender does not wait for the synchronous standby, unless its slot has PostgreSQL's ``failover`` option. A
consumer can therefore have a position that the promoted standby never reached. It requests that position from the new
primary, and would silently skip every transaction that commits before it. After a failover, the new primary therefore
moves its WAL position forward before it accepts commits.
"""

import struct
from collections.abc import Mapping
from dataclasses import replace

import anyio

from hasys.model.errors import HasysError
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, query_setting
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.slots import files
from hasys.resources.postgresql.slots.inventory import SlotInventory, WalGap, read_inventory, write_inventory
from hasys.resources.postgresql.slots.slot import MEMBER_PREFIX, NATIVE_SYNC_VERSION, SLOTS_JSON, Slot, parse_slots
from hasys.resources.postgresql.sql_session import Session
from hasys.util.files import read_regular

GAP_BYTES = 16 << 20
"""The minimum distance between the end of the former primary's WAL and the first commit after a failover."""
STOP_TIMEOUT_SECONDS = 60.0
RELEASE_TIMEOUT_SECONDS = 5.0
"""The time that a terminated process may take to release its slot."""
WAL_SWITCH_TIMEOUT_SECONDS = 60.0
_POSITION_QUERY = "select (pg_current_wal_insert_lsn() - '0/0')::bigint"
_HAS_WAITING_COMMITS_QUERY = "select exists (select from pg_stat_activity where wait_event = 'SyncRep')"
_HAS_ACCESS_RULE_ERROR_QUERY = "select exists (select from pg_hba_file_rules where error is not null)"
_TERMINATE_SYNC_WORKER = "select pg_terminate_backend(pid) from pg_stat_activity where backend_type = 'slotsync worker'"
_TERMINATE_SLOT_USERS = (
    "select pg_terminate_backend(active_pid) from pg_replication_slots where slot_name = any($1::text[]) and active"
)
_CHECKPOINT_RECORD = struct.Struct("=IIQBB2xI2xQ")
"""The start of a checkpoint record: length, transaction, previous record, type, resource manager, checksum, redo."""
_MAX_CHECKPOINT_BYTES = 160


async def install_staged_slots(context: ReplicaContext) -> None:
    """Stop the standby and install the slots that it has fetched but not loaded yet, if there are any.

    A server that would not start again keeps running, because the database matters more than its slots.
    """
    server, staged = context.server, context.staged_slots
    if staged.files and (not server.is_running() or await can_restart(context.cluster, server.session)):
        await server.stop(STOP_TIMEOUT_SECONDS)
        await server.ensure_stopped()
        await context.cluster.threads.run(files.install, context.cluster, staged.files)
    staged.files = {}


async def can_restart(cluster: PostgresCluster, session: Session) -> bool:
    """Return whether the configuration files of a running server are free of errors that would prevent a start."""
    try:
        await cluster.threads.run(lambda: query_setting(cluster, "port"))
        return not await session.query_value(_HAS_ACCESS_RULE_ERROR_QUERY)
    except HasysError:
        return False


async def stop_native_sync(context: ReplicaContext) -> None:
    """End PostgreSQL's slot synchronization, which delays a promotion while it waits for an unreachable primary."""
    if context.cluster.version >= NATIVE_SYNC_VERSION:
        await context.server.session.query(_TERMINATE_SYNC_WORKER)


async def take_over_slots(context: ReplicaContext, timeline: int, served_timeline: int) -> None:
    """Make the slots safe for their consumers. The server was promoted to ``timeline`` and still blocks commits.

    ``served_timeline`` is the timeline of the last primary that served clients. The markers are removed last, so an
    interrupted promotion repeats these steps. Raise ``QueryFailed`` on failure.
    """
    cluster, session = context.cluster, context.server.session
    origins = await cluster.threads.run(files.list_copies, cluster)
    origins = {name: origin for name, origin in origins.items() if not name.startswith(MEMBER_PREFIX)}
    forks = await cluster.threads.run(_read_forks, cluster, timeline)
    parent, fork = max(forks.items())
    # A consumer may have read from the primary of a skipped timeline, even if this server has its own slot.
    skips_timeline = timeline != parent + 1
    if not origins and not skips_timeline:
        return
    inventory = await read_inventory(session)
    await _release_slots(session, list(origins))
    logical = []
    for name, slot in parse_slots(await session.query_value(f"select {SLOTS_JSON}::text")).items():
        was_dropped = inventory.omits(name)
        if name in origins and (was_dropped or slot.is_invalid or not origins[name].is_in_history(timeline, forks)):
            await session.query("select from pg_drop_replication_slot($1)", name)
        elif slot.is_logical and (name in origins or skips_timeline):
            logical.append(slot)
    segment_size = await session.query_value("select bytes_per_wal_segment from pg_control_init()")
    if logical and (
        skips_timeline
        or parent != served_timeline  # A shutdown checkpoint may then be that of an interrupted promotion.
        or not await cluster.threads.run(_ends_with_shutdown_checkpoint, cluster, fork, segment_size)
    ):
        end = await _skip_wal(session, fork + GAP_BYTES)
        # A client that bypasses the virtual IP may already have written a commit into the gap.
        gap = WalGap(fork, fork if await session.query_value(_HAS_WAITING_COMMITS_QUERY) else end)
        await write_inventory(session, _with_gap(inventory, logical, gap))
    await cluster.threads.run(files.remove_markers, cluster, origins)


def _with_gap(inventory: SlotInventory, slots: list[Slot], gap: WalGap) -> SlotInventory:
    """Record the gap for these slots, combined with any gap that remains from an earlier failover."""
    gaps = {slot.name: inventory.unverified.get(slot.name, gap).followed_by(gap, slot.confirmed_lsn) for slot in slots}
    return replace(inventory, unverified=inventory.unverified | gaps)


async def _release_slots(session: Session, names: list[str]) -> None:
    """Terminate the processes that use these slots, such as an advance that was running when the promotion began."""
    with anyio.move_on_after(RELEASE_TIMEOUT_SECONDS):
        while await session.query(_TERMINATE_SLOT_USERS, names):  # noqa: ASYNC110  # The server offers no event.
            await anyio.sleep(0.005)


async def _skip_wal(session: Session, target: int) -> int:
    """Switch WAL segments until the insert position has reached ``target``, and return that position."""
    while (position := int(await session.query_value(_POSITION_QUERY))) < target:
        await session.query("select txid_current()")  # A switch does nothing in an empty segment.
        await session.query("select pg_switch_wal()", timeout=WAL_SWITCH_TIMEOUT_SECONDS)
    return position


def _read_forks(cluster: PostgresCluster, timeline: int) -> Mapping[int, int]:
    return control_data.parse_history(
        read_regular(control_data.history_files(cluster)[timeline]).decode(errors="replace")
    )


def _ends_with_shutdown_checkpoint(cluster: PostgresCluster, end: int, segment_size: int) -> bool:
    """Return whether the WAL before ``end`` shows that the former primary has written nothing after it.

    A checkpoint record that spans two pages is not recognized, which only causes an unnecessary gap.
    """
    start = max(end - _MAX_CHECKPOINT_BYTES, (end - 1) // segment_size * segment_size)
    segments = (cluster.data / "pg_wal").glob(f"{'?' * 8}{start >> 32:08X}{start % 2**32 // segment_size:08X}")
    if (newest := max(segments, default=None)) is None:
        return False
    with newest.open("rb") as file:
        file.seek(start % segment_size)
        return is_shutdown_checkpoint_at_end(file.read(end - start), end)


def is_shutdown_checkpoint_at_end(wal: bytes, end: int) -> bool:
    """Return whether the last record in ``wal``, which ends at the position ``end``, is a shutdown checkpoint."""
    for offset in range(len(wal) % 8, len(wal) - _CHECKPOINT_RECORD.size + 1, 8):
        length, transaction, _, kind, manager, _, redo = _CHECKPOINT_RECORD.unpack_from(wal, offset)
        position = end - len(wal) + offset
        if (transaction, kind, manager, redo) == (0, 0, 0, position) and position + (length + 7) // 8 * 8 == end:
            return True
    return False
