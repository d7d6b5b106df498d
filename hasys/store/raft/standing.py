"""How a member stands, for the rest of its process."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from hasys.store.hearing import joined
from hasys.store.port import EngineStatus
from hasys.store.raft.core import Core
from hasys.store.raft.transport import Transport


def status_of(core: Core, transport: Transport, broken: Mapping[str, Sequence[str]], now: float) -> EngineStatus:
    """``broken``: member -> where else it is not reached, besides what consensus notices."""
    # The core's clock advances only with events, and a member that cannot lead has none while the others are silent.
    silence = core.elections.silence() + max(0.0, now - core.now)
    return EngineStatus(
        role=core.role,
        leader=core.leader,
        term=core.term,
        committed=core.committed,
        applied=core.applied,
        voters=core.voters,
        connected=tuple(p.name for p in transport.peers.values() if p.reachable),
        quorum=core.leader is not None and core.elections.hears_leader(),
        message=core.why_not_voting() or _unwanted(transport),
        cut={name: joined(cut, broken.get(name, ())) for name, cut in transport.cut().items()},
        levels=transport.levels(),
        member=core.name in core.membership.names and (not transport.unwanted_by or core.elections.hears_leader()),
        answering=core.answering(now),
        reached={peer: frozenset(sight.reached) for peer, (_, sight) in core.sights().items()},
        told={peer: (at, sight.told) for peer, (at, sight) in core.sights().items()},
        dates={p.name: p.dates for p in transport.peers.values() if p.dates},
        elsewhere=core.rivals.silent() if core.leading else (),
        number=core.membership.number,
        rival=core.rivals.rival(),
        behind=core.rivals.behind,
        silent=0.0 if core.elections.hears_leader() else min(silence, now - core.admission.started),
    )


def _unwanted(transport: Transport) -> str:
    by = sorted(transport.unwanted_by)
    return f"is no member any more, as {', '.join(by)} says" if by else ""
