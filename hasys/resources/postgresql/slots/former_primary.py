"""Let a former primary prove that no logical consumer is beyond the gap that a failover left in the WAL.

The new primary sees the position that a consumer requests only while that consumer is connected. If it misses the first
connection, a later request looks like that of a consumer that skips changes. A consumer receives only WAL that is on
the sender's disk, so the end of the former primary's WAL decides the question for all consumers.
"""

import logging
from dataclasses import replace

from hasys.resources.postgresql.divergence import PreservationScope, WalSpan, segments_in_span
from hasys.resources.postgresql.divergence_quarantine import DivergenceVerdict
from hasys.resources.postgresql.interfaces import Peer
from hasys.resources.postgresql.remote_primary_queries import UpstreamState, UpstreamUnavailable, query_value
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.slots.inventory import COMMENT_SQL, SlotInventory, replace_inventory_sql
from hasys.resources.postgresql.slots.slot import ARCHIVE_SLOT, MEMBER_PREFIX

log = logging.getLogger(__name__)


async def report_wal_end(
    context: ReplicaContext, peer: Peer, primary: UpstreamState, timeline: int, verdict: DivergenceVerdict
) -> None:
    """Update the gaps in the inventory on ``peer``. The stopped local server was the primary of ``timeline``.

    A failure does not delay the rejoin, because it only leaves a warning possible.
    """
    fork = primary.forks.get(timeline)
    is_comparable = verdict.keep is PreservationScope.NOTHING or bool(verdict.spans)
    has_user_slots = any(name != ARCHIVE_SLOT and not name.startswith(MEMBER_PREFIX) for name in primary.slots)
    # A consumer may also have read from the primary of any timeline between the two.
    if fork is None or primary.timeline != timeline + 1 or not is_comparable or not has_user_slots:
        return
    cluster = context.cluster
    segments = await cluster.threads.run(segments_in_span, cluster, WalSpan(timeline, 0), primary.segment_size)
    if not segments or segments[-1].end < fork:  # Files are missing, so the end is unknown.
        return
    has_commits = bool(verdict.spans) and verdict.commits != 0
    try:
        stored = SlotInventory.parse(await query_value(cluster, peer, context.password, f"select {COMMENT_SQL}"))
        gaps = {
            name: remaining
            for name, gap in stored.unverified.items()
            if (remaining := gap.after_report(fork, segments[-1].end, has_commits=has_commits))
        }
        if gaps != stored.unverified:
            sql = replace_inventory_sql(stored, replace(stored, unverified=gaps))
            await query_value(cluster, peer, context.password, sql)
    except UpstreamUnavailable as e:
        log.warning("cannot report the end of the WAL to the primary on %s: %s", peer.name, e)
