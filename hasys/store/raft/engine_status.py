"""Build the :class:`EngineStatus` of the Raft engine for the rest of the store process."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from hasys.store.interfaces import EngineStatus
from hasys.store.leader.reachability import merge_faults
from hasys.store.log.transport import Transport
from hasys.store.raft.core import RaftCore


def build_status(
    core: RaftCore, transport: Transport, path_faults: Mapping[str, Sequence[str]], now: float
) -> EngineStatus:
    """Return the engine's status. ``path_faults`` holds, for each member, the faults detected outside the engine."""
    # The core's clock advances only with events, and a member that cannot lead has none while its peers are
    # unreachable.
    silence = core.elections.time_since_leader() + max(0.0, now - core.now)
    return EngineStatus(
        role=core.role,
        leader=core.leader,
        term=core.term,
        commit_index=core.commit_index,
        applied_index=core.applied_index,
        voters=core.voters,
        connected=tuple(p.name for p in transport.peers.values() if p.is_reachable),
        quorum=core.leader is not None and core.elections.has_live_leader(),
        message=core.non_voting_reason() or _removal_message(transport),
        unreachable={
            name: merge_faults(unreachable, path_faults.get(name, ()))
            for name, unreachable in transport.unreachable_addresses().items()
        },
        levels=transport.levels(),
        is_member=core.name in core.membership.names
        and (not transport.rejected_by or core.elections.has_live_leader()),
        responsive=core.responsive_peers(now),
        peer_connectivity={peer: frozenset(report.reached) for peer, (_, report) in core.follower_reports().items()},
        peer_reports={peer: (at, report.told) for peer, (at, report) in core.follower_reports().items()},
        certificate_errors={p.name: p.certificate_error for p in transport.peers.values() if p.certificate_error},
        awaited_remote=core.competitors.awaited_members() if core.is_leader else (),
        generation=core.membership.generation,
        competitor=core.competitors.competitor(),
        generations_behind=core.competitors.generations_behind,
        leaderless_seconds=0.0 if core.elections.has_live_leader() else min(silence, now - core.admission.started_at),
    )


def _removal_message(transport: Transport) -> str:
    peers = sorted(transport.rejected_by)
    return f"is no member any more, as {', '.join(peers)} says" if peers else ""
