"""Read the replication slots of the primary on another node, and the files that recreate them."""

import json
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from hasys.model.coded_messages import msg
from hasys.resources.postgresql.control_data import parse_history
from hasys.resources.postgresql.interfaces import Peer
from hasys.resources.postgresql.remote_primary_queries import UpstreamUnavailable, query_value
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.slots.files import CopyOrigin, SlotFiles
from hasys.resources.postgresql.slots.slot import ARCHIVE_SLOT, Slot, member_slot_name, parse_slots
from hasys.resources.postgresql.slots.state_file import SlotState

_TIMELINE_SQL = "case when not pg_is_in_recovery() then substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8) end"
# Database names are left out, because their encoding is unknown.
_SLOTS_QUERY = f"""
select jsonb_build_object(
  'timeline', timeline,
  'history', pg_read_file('pg_wal/' || timeline || '.history', 0, 1000000, true),
  'segment', (select bytes_per_wal_segment from pg_control_init()),
  'redo', (select (redo_lsn - '0/0')::bigint from pg_control_checkpoint()),
  'checkpoint', (select (checkpoint_lsn - '0/0')::bigint from pg_control_checkpoint()),
  'has_slotless_reader', exists(select from pg_stat_replication
    where pid <> all(select active_pid from pg_replication_slots where active)),
  'slots', (select coalesce(jsonb_agg(to_jsonb(s) - 'database'), '[]') from pg_replication_slots s where not temporary))
from (select {_TIMELINE_SQL} as timeline) as here
"""  # noqa: S608
# Decoding starts from the snapshot at restart_lsn. Without that file, it would silently skip every transaction that
# commits before it has built a new snapshot. The state is read again at the end, because a checkpoint removes the
# snapshot as soon as the slot has advanced.
_FILES_QUERY = """
select jsonb_build_object(
  'timeline', {timeline},
  'before', {states},
  'files', (select coalesce(jsonb_object_agg(path, encode(pg_read_binary_file('pg_logical/' || path), 'hex')), '{{}}')
    from (select 'mappings/' || name as path from pg_ls_dir('pg_logical/mappings') as name where name ~ '^map-'
      union
      select 'snapshots/' || name from pg_replication_slots, lateral (
        select name from (select name, replace(split_part(name, '.', 1), '-', '/')::pg_lsn as lsn
          from pg_ls_dir('pg_logical/snapshots') as name where name ~ '^[0-9A-F]+-[0-9A-F]+[.]snap$') as snapshots
        where lsn >= restart_lsn order by lsn limit 4) as needed
      where slot_type = 'logical' and slot_name = any({names})) as paths),
  'positions', (select jsonb_object_agg(slot_name, (restart_lsn - '0/0')::bigint) from pg_replication_slots),
  'after', {states})
"""
_STATES_SQL = """(select coalesce(jsonb_object_agg(name,
  encode(pg_read_binary_file('pg_replslot/' || name || '/state', 0, 4096, true), 'hex')), '{{}}')
  from unnest({names}) as name)"""
_DECODING_FILE = re.compile(r"(mappings|snapshots)/\w[\w.-]*")


@dataclass(frozen=True, slots=True)
class UpstreamSlots:
    """The slots of the primary at one moment."""

    timeline: int
    forks: Mapping[int, int]
    """The position at which each earlier timeline ended."""
    segment_size: int
    wanted: Mapping[str, Slot]
    """The slots of which this standby needs a copy."""
    has_member_slot: bool
    """Whether the primary has a valid slot through which this standby can stream."""
    has_slotless_reader: bool = False
    """Whether something streams from the primary without a slot."""
    has_lagging_member: bool = False
    """Whether another standby lacks the last checkpoint. Its promotion would need a rewind to an earlier one."""


async def query_slots(context: ReplicaContext, peer: Peer) -> UpstreamSlots:
    """Return the slots of the primary on ``peer``. Raise ``UpstreamUnavailable`` on failure."""
    reply = json.loads(await query_value(context.cluster, peer, context.password, _SLOTS_QUERY))
    timeline = _parse_timeline(reply["timeline"], peer)
    wanted = {
        name: slot for name, slot in parse_slots(reply["slots"]).items() if not slot.is_invalid | slot.is_being_created
    }
    wanted.pop(ARCHIVE_SLOT, None)
    has_member_slot = wanted.pop(member_slot_name(context.node), None) is not None
    is_lagging = any(slot.is_member and slot.restart_lsn <= reply["checkpoint"] for slot in wanted.values())
    # After a failover, the former primary needs the WAL since its last checkpoint.
    wanted[member_slot_name(peer.name)] = Slot(member_slot_name(peer.name), restart_lsn=reply["redo"])
    return UpstreamSlots(
        timeline,
        parse_history(reply["history"] or ""),
        reply["segment"],
        wanted,
        has_member_slot,
        reply["has_slotless_reader"],
        is_lagging,
    )


async def fetch_files(
    context: ReplicaContext, peer: Peer, upstream: UpstreamSlots, names: Collection[str]
) -> dict[str, SlotFiles]:
    """Return the files of the slots ``names``, except for those that changed while they were read.

    Raise ``UpstreamUnavailable`` on failure.
    """
    if not names:
        return {}
    array = f"'{{{','.join(names)}}}'::text[]"  # A slot name has only lower-case letters, digits and underscores.
    sql = _FILES_QUERY.format(timeline=_TIMELINE_SQL, states=_STATES_SQL.format(names=array), names=array)
    reply = json.loads(await query_value(context.cluster, peer, context.password, sql))
    timeline = _parse_timeline(reply["timeline"], peer)
    shared = {path: bytes.fromhex(text) for path, text in reply["files"].items() if _DECODING_FILE.fullmatch(path)}
    result = {}
    for name in names:
        before, state = (SlotState.parse(bytes.fromhex(reply[when].get(name) or "")) for when in ("before", "after"))
        position = (reply["positions"] or {}).get(name)
        if before is None or state is None or not position:
            continue
        if not state.is_logical:
            result[name] = SlotFiles(state.for_standby(position), CopyOrigin(), upstream.segment_size)
        elif before.restart_lsn == state.restart_lsn == position:
            origin = CopyOrigin(timeline, state.confirmed_lsn)
            result[name] = SlotFiles(state.for_standby(0), origin, upstream.segment_size, shared)
    return result


def _parse_timeline(text: str | None, peer: Peer) -> int:
    if text is None:
        raise UpstreamUnavailable(
            msg("postgresql.upstream_not_primary", "the replica on {node} is not the primary yet", node=peer.name)
        )
    return int(text, 16)
