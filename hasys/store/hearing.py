"""Which stores hear the guards, as guards tell with their probes: who should lead by that, and what is to be mended.

A leader that the guard of a serving node does not reach cannot renew its lease: it hands over at once to a voter that
it reaches. Anything less waits until it has lasted: a new leader first waits for what the old one granted, so a change
in the middle of a failover makes that longer.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass

from hasys.config import Member
from hasys.lease.probing import NetworkPath, ProbeRequest
from hasys.model.networks import LARGE_PACKETS_LOST, LARGE_PACKETS_SUFFIX, UDP_PORT_SUFFIX
from hasys.store.port import EngineStatus, ReconfigurableEngine
from hasys.store.ways import LostPaths

log = logging.getLogger(__name__)

REPORT_MAX_AGE_SECONDS = 2.0
"""Seconds for which a guard's word counts."""
PROBE_GAP_SECONDS = 1.2
"""Seconds without a probe, of which two are due in that time."""
PROBE_ROUND_SECONDS = 0.05
"""Seconds within which questions of one guard belong together: one for each of its networks."""
FAULT_DELAY_SECONDS, MTU_FAULT_DELAY_SECONDS = 3.0, 1.0
"""Seconds for which a way must be lost before it is told: by then consensus knows whether the whole network is. A node
that large packets do not reach at all is told sooner: it must get no group."""
MIN_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS = 5.0, 320.0
"""Seconds between two times that this member hands over for this reason; doubled each time, so that nothing that comes
and goes keeps the leadership moving."""


@dataclass(frozen=True, slots=True)
class PathReport:
    """What a guard said last: the ways to other machines' stores on which it gets no answer."""

    received_at: float
    """Own clock."""
    lost: frozenset[NetworkPath] = frozenset()

    def small_packets_only(self) -> PathReport:
        """Of small packets alone, which leases are made of."""
        return PathReport(self.received_at, frozenset(path for path in self.lost if not path.large))


PathReports = Mapping[str, PathReport]
"""By the guard's node."""


def merge_reports(now: float, *sources: PathReports) -> dict[str, PathReport]:
    """The newest word of each guard that is not too old."""
    newest: dict[str, PathReport] = {}
    for reports in sources:
        for node, report in reports.items():
            if now - report.received_at < REPORT_MAX_AGE_SECONDS and (
                node not in newest or report.received_at > newest[node].received_at
            ):
                newest[node] = report
    return newest


def find_better_leader(
    leader: str, eligible: Set[str], reports: PathReports, members: Mapping[str, Member], primary_site: str = ""
) -> str | None:
    """Who of those that are able to lead is reached by more guards than this leader, or by as many and stands at home,
    or is reached by more machines with large packets; None: nobody."""
    ranks = {name: _connectivity_rank(name, reports, members, primary_site) for name in {leader, *eligible}}
    best = max(sorted(ranks), key=lambda name: (ranks[name], name == leader))
    return best if ranks[best] > ranks[leader] else None


def _connectivity_rank(
    store: str, reports: PathReports, members: Mapping[str, Member], primary_site: str
) -> tuple[int, bool, int]:
    def can_reach(guard: str, other: str, *, large: bool) -> bool:
        """Over one network at least; of who says nothing, nothing is known against it. Where small packets are lost the
        loss of large ones is no news."""
        if guard == other or guard not in reports or not members[other].is_voter:
            return True
        lost = reports[guard].lost
        return any(
            NetworkPath(other, network, large) not in lost or (large and NetworkPath(other, network) in lost)
            for network in range(min(len(members[guard].addresses), len(members[other].addresses)))
        )

    guard_count = sum(can_reach(guard, store, large=False) for guard in reports if guard in members)
    linked = (can_reach(store, other, large=True) and can_reach(other, store, large=True) for other in members)
    return guard_count, members[store].site == primary_site, sum(linked)


def find_path_faults(
    reports: PathReports, members: Mapping[str, Member], status: EngineStatus, leader: str
) -> dict[str, frozenset[str]]:
    """Member -> where it is not reached by datagrams, or by large ones, though consensus reaches it there by TCP."""
    live = {leader, *(status.responsive or ())}
    faults: dict[str, frozenset[str]] = {}
    for large in (False, True):
        for name, networks in _attribute_faults(reports, members, status, live, large=large).items():
            lost, usable = sorted(networks), _usable_networks(members[name], status)
            if large and set(lost) >= usable:
                descriptions = {LARGE_PACKETS_LOST}
            else:
                detail = LARGE_PACKETS_SUFFIX if large else UDP_PORT_SUFFIX.format(port=members[name].lease_port)
                descriptions = {f"{members[name].addresses[network]} {detail}" for network in lost}
            faults[name] = faults.get(name, frozenset()) | descriptions
    return faults


def merge_faults(unreachable: Sequence[str], faults: Sequence[str]) -> tuple[str, ...]:
    """Where consensus does not reach a member, and where only some packets are lost: of an address that is gone as a
    whole nothing else is said."""
    return (*unreachable, *(fault for fault in faults if fault.partition(" ")[0] not in unreachable))


def _usable_networks(member: Member, status: EngineStatus) -> set[int]:
    """Networks on which consensus reaches the member."""
    unreachable = status.unreachable.get(member.name, ())
    return {network for network, address in enumerate(member.addresses) if address not in unreachable}


def _attribute_faults(
    reports: PathReports, members: Mapping[str, Member], status: EngineStatus, live: Set[str], *, large: bool
) -> dict[str, set[int]]:
    """Member -> networks. A guard that gets no answer at all over a network is to blame itself, else who is silent."""
    faulty: dict[str, set[int]] = {}
    for guard, report in reports.items():
        for network in _usable_networks(members[guard], status) if guard in members else ():
            stores = [
                s for s in live if s != guard and s in members and network in _usable_networks(members[s], status)
            ]
            unreachable = [
                store
                for store in stores
                if NetworkPath(store, network, large) in report.lost
                and not (large and NetworkPath(store, network) in report.lost)
            ]
            for name in [guard] if len(unreachable) == len(stores) > 1 else unreachable:
                faulty.setdefault(name, set()).add(network)
    return faulty


class ProbeTracker:
    """What guards said to this store."""

    def __init__(self) -> None:
        self._reports: dict[str, PathReport] = {}
        self._returned_at: dict[str, float] = {}
        """When each guard was heard again after a silence."""
        self._rounds: dict[str, tuple[PathReport, PathReport]] = {}
        """What each guard said in its last two rounds, the older first."""

    def on_probe(self, probe: ProbeRequest, now: float) -> None:
        """A probe arrived. Who was cut off has had no answer from anybody, and says so once more when it is back: that
        must not move the leadership. So what is lost counts from the second time on that it is said, and not at all
        for a while after a silence."""
        node, previous = probe.node, self._reports.get(probe.node)
        if previous is not None and now - previous.received_at >= PROBE_GAP_SECONDS:
            self._returned_at[node] = now
        just_returned = now - self._returned_at.get(node, float("-inf")) < REPORT_MAX_AGE_SECONDS
        report = PathReport(now, probe.lost)
        earlier, last = self._rounds.get(node, (report, report))
        if now - last.received_at >= PROBE_ROUND_SECONDS:
            earlier = last
        self._rounds[node] = earlier, report
        self._reports[node] = PathReport(now, frozenset() if just_returned else report.lost & earlier.lost)

    def reports(self) -> PathReports:
        return self._reports

    def is_isolated(self, now: float) -> bool:
        """Guards were heard here, and none is any more."""
        return bool(self._reports) and all(
            now - report.received_at >= REPORT_MAX_AGE_SECONDS for report in self._reports.values()
        )

    def encode_reports(self, now: float) -> bytes:
        """For the leader."""
        fresh = merge_reports(now, self._reports)
        return json.dumps(
            [[n, round(now - report.received_at, 3), sorted(report.lost)] for n, report in fresh.items()]
        ).encode()


def decode_reports(data: bytes, received_at: float) -> PathReports:
    """What another store told at that time; nothing when it cannot be read."""
    try:
        return {
            node: PathReport(received_at - age, frozenset(NetworkPath(*path) for path in lost))
            for node, age, lost in json.loads(data)
        }
    except (ValueError, TypeError):
        return {}


class ReachabilityMonitor:
    """Part of the store process: looks at the leader's own ears while this member leads."""

    def __init__(
        self,
        name: str,
        engine: ReconfigurableEngine,
        probes: ProbeTracker,
        get_members: Callable[[], Iterable[Member]],
        *,
        may_transfer: bool,
        get_serving: Callable[[], Set[str]] = frozenset,
        get_primary_site: Callable[[], str] = str,
    ) -> None:
        """``may_transfer``: the leadership may be handed over; else it is only told what is to be mended. ``get_serving``: nodes
        that have a group, whose leases end soon if this leader does not hear them. ``get_primary_site``: the site that leads."""
        self._get_serving = get_serving
        self._get_primary_site = get_primary_site
        self._name = name
        self._engine = engine
        self._probes = probes
        self._get_members = get_members
        self._may_transfer = may_transfer
        self._fault_since: dict[tuple[str, str], float] = {}
        self._candidate, self._candidate_since, self._backoff, self._next_transfer_at = (
            "",
            0.0,
            MIN_BACKOFF_SECONDS,
            0.0,
        )
        self.lost_paths = LostPaths()
        self.faults: Mapping[str, tuple[str, ...]] = {}
        """Member -> where it is not reached, as :func:`find_path_faults` says and for long enough."""

    async def run(self, get_interval: Callable[[], float], on_change: Callable[[], None]) -> None:
        """Look every so many seconds until cancelled; ``on_change`` is called when ``faults`` did."""
        while True:
            await asyncio.sleep(get_interval())
            before, now = (self.faults, self.lost_paths.reported), asyncio.get_running_loop().time()
            if self._engine.leadership_proof() is None:
                self._fault_since, self._candidate, self.faults = {}, "", {}
                self.lost_paths.update(merge_reports(now, self._probes.reports()), now)  # it may lead in a moment
            else:
                await self._check(now)
            if (self.faults, self.lost_paths.reported) != before:
                on_change()

    async def _check(self, now: float) -> None:
        status = self._engine.status()
        members = {member.name: member for member in self._get_members()}
        reports = merge_reports(
            now, self._probes.reports(), *(decode_reports(data, at) for at, data in status.peer_reports.values())
        )
        self.lost_paths.update(reports, now)
        primary_site = self._get_primary_site()
        is_remote = any(member.site != primary_site for member in members.values() if member.name == self._name)
        if not is_remote and not any(report.lost for report in reports.values()):  # nearly always: nobody is better off
            self._fault_since, self._candidate, self.faults = {}, "", {}
            return
        self.faults = dict(self._persistent_faults(find_path_faults(reports, members, status, self._name), now))
        if self._name not in members:
            return
        eligible = set(status.responsive or ()) & set(status.voters) & members.keys()
        serving = self._get_serving()
        urgent = find_better_leader(
            self._name,
            eligible,
            {guard: report.small_packets_only() for guard, report in reports.items() if guard in serving},
            members,
            primary_site,
        )
        candidate = urgent or find_better_leader(self._name, eligible, reports, members, primary_site) or ""
        if candidate != self._candidate:
            self._candidate, self._candidate_since = candidate, now
            return
        persisted = now - self._candidate_since >= FAULT_DELAY_SECONDS
        if candidate and (urgent or persisted) and self._may_transfer and now >= self._next_transfer_at:
            was_stable = now - self._next_transfer_at > MAX_BACKOFF_SECONDS
            self._backoff = MIN_BACKOFF_SECONDS if was_stable else min(2 * self._backoff, MAX_BACKOFF_SECONDS)
            self._next_transfer_at = now + self._backoff
            log.warning("guards do not reach this store, or fewer than %s: handing the leadership over", candidate)
            await self._engine.transfer_leadership(candidate)

    def _persistent_faults(self, faults: Mapping[str, Set[str]], now: float) -> Iterator[tuple[str, tuple[str, ...]]]:
        present = {(name, fault) for name, descriptions in faults.items() for fault in descriptions}
        self._fault_since = {key: self._fault_since.get(key, now) for key in present}
        for name, descriptions in faults.items():
            ages = {fault: now - self._fault_since[name, fault] for fault in descriptions}
            if reportable := tuple(
                sorted(
                    p
                    for p in descriptions
                    if ages[p] >= (MTU_FAULT_DELAY_SECONDS if p == LARGE_PACKETS_LOST else FAULT_DELAY_SECONDS)
                )
            ):
                yield name, reportable
