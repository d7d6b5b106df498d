"""Track which stores each guard can reach, choose the best-connected leader, and report network faults.

Guards report their lost network paths in their probes. A leader that the guard of a serving node cannot reach cannot
renew that node's lease, so it transfers leadership at once to a voter that the guard does reach. A lesser fault must
persist before it causes a transfer: a new leader first waits for the old leader's grants to expire, so a transfer
during a failover makes the failover longer.
"""

import asyncio
import json
import logging
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass

from hasys.config import Member
from hasys.lease.connectivity_probe import NetworkPath, ProbeRequest
from hasys.model.network_faults import LARGE_PACKETS_LOST, LostTraffic, PathFault
from hasys.store.interfaces import EngineStatus, ReconfigurableEngine
from hasys.v1 import api_pb2 as api

log = logging.getLogger(__name__)

REPORT_MAX_AGE_SECONDS = 2.0
"""Time for which a guard's report is valid."""
PROBE_GAP_SECONDS = 1.2
"""Time without a probe after which a guard counts as having been unreachable. Two probes are due in that time."""
PROBE_ROUND_SECONDS = 0.05
"""Probes of one guard that arrive within this time belong to one round, which has one probe per network."""
FAULT_DELAY_SECONDS, MTU_FAULT_DELAY_SECONDS = 3.0, 1.0
"""Time for which a path must be lost before the fault is reported.

By then, the consensus engine knows whether the whole network is down. A node that large packets do not reach on any
network is reported sooner, because it must not be assigned a group.
"""
MIN_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS = 5.0, 320.0
"""Bounds of the backoff between two leadership transfers for better connectivity.

The backoff doubles each time, so that a flapping network cannot keep the leadership moving.
"""
IDLE_CHECK_SECONDS = 5.0
"""Interval between two checks while no path is lost. A report of a lost path starts a check at once."""
REPORT_DELAY_SECONDS = 1.0
"""Time for which a path must be lost before it is reported, because single packets get lost."""


@dataclass(frozen=True, slots=True)
class PathReport:
    """A guard's latest report: the network paths to other machines' stores on which its probes get no reply."""

    received_at: float
    """The time on the local clock."""
    lost: frozenset[NetworkPath] = frozenset()

    def small_packets_only(self) -> PathReport:
        """Return the report for small packets only, which is all that leases need."""
        return PathReport(self.received_at, frozenset(path for path in self.lost if not path.large))


PathReports = Mapping[str, PathReport]
"""Reports by the name of the guard's node."""


def merge_reports(now: float, *sources: PathReports) -> dict[str, PathReport]:
    """Return the newest report of each guard, leaving out expired reports."""
    newest: dict[str, PathReport] = {}
    for reports in sources:
        for node, report in reports.items():
            if now - report.received_at < REPORT_MAX_AGE_SECONDS and (
                node not in newest or report.received_at > newest[node].received_at
            ):
                newest[node] = report
    return newest


def find_better_leader(
    leader: str,
    eligible: Set[str],
    reports: PathReports,
    members: Mapping[str, Member],
    primary_site: str = "",
    *,
    prefer_nodes: bool = False,
) -> str | None:
    """Return the eligible member that would be a better leader than the current one, or None.

    Members are ranked by the number of guards that reach them, then by whether they are at the primary site, then by
    the number of machines with which they can exchange large packets. With ``prefer_nodes``, a node outranks an equally
    well connected witness.
    """
    ranks = {
        name: (*_connectivity_rank(name, reports, members, primary_site), prefer_nodes and members[name].runs_groups)
        for name in {leader, *eligible}
    }
    best = max(sorted(ranks), key=lambda name: (ranks[name], name == leader))
    return best if ranks[best] > ranks[leader] else None


def _connectivity_rank(
    store: str, reports: PathReports, members: Mapping[str, Member], primary_site: str
) -> tuple[int, bool, int]:
    def can_reach(guard: str, other: str, *, large: bool) -> bool:
        """Return whether the guard reaches the other member's store on at least one network.

        A guard without a report is assumed to reach it. The loss of large packets is ignored on a path that also loses
        small ones.
        """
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
    """Return, for each member, the addresses that consensus reaches by TCP but that lose all or large datagrams."""
    live = {leader, *(status.responsive or ())}
    faults: dict[str, frozenset[str]] = {}
    for large in (False, True):
        for name, networks in _attribute_probe_loss_to_members(reports, members, status, live, large=large).items():
            lost, usable = sorted(networks), _usable_networks(members[name], status)
            if large and set(lost) >= usable:
                descriptions = {LARGE_PACKETS_LOST}
            else:
                kind = LostTraffic.LARGE_PACKETS if large else LostTraffic.DATAGRAMS
                port = "" if large else str(members[name].lease_port)
                descriptions = {str(PathFault(members[name].addresses[network], kind, port)) for network in lost}
            faults[name] = faults.get(name, frozenset()) | descriptions
    return faults


def merge_faults(unreachable: Sequence[str], faults: Sequence[str]) -> tuple[str, ...]:
    """Combine the addresses that consensus cannot reach with the faults that lose only some packets.

    A partial fault is left out if its address is entirely unreachable.
    """
    return (*unreachable, *(fault for fault in faults if PathFault.parse(fault).address not in unreachable))


def _usable_networks(member: Member, status: EngineStatus) -> set[int]:
    """Return the indexes of the networks on which consensus reaches the member."""
    unreachable = status.unreachable.get(member.name, ())
    return {network for network, address in enumerate(member.addresses) if address not in unreachable}


def _attribute_probe_loss_to_members(
    reports: PathReports, members: Mapping[str, Member], status: EngineStatus, live: Set[str], *, large: bool
) -> dict[str, set[int]]:
    """Return, for each member, the networks on which it is the likely cause of lost probes.

    If a guard gets no reply from any of several stores on a network, the fault is attributed to the guard's node.
    Otherwise it is attributed to the stores that do not reply.
    """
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


class PathReportTracker:
    """The path reports that guards have sent to this store."""

    def __init__(self) -> None:
        self._reports: dict[str, PathReport] = {}
        self._returned_at: dict[str, float] = {}
        """For each guard, when its probes resumed after a gap."""
        self._rounds: dict[str, tuple[PathReport, PathReport]] = {}
        """For each guard, the reports of its last two rounds, the older one first."""
        self.on_path_lost: Callable[[], None] = lambda: None
        """Called for each probe after which a path counts as lost."""

    def on_probe(self, probe: ProbeRequest, now: float) -> None:
        """Record the network paths that a guard reports as lost in its connectivity probe.

        A guard that was partitioned got no reply from any store, and reports that once more when it returns. That
        report must not move the leadership. A path therefore counts as lost only after two consecutive rounds, and not
        at all for a while after a gap in the guard's probes.
        """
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
        if self._reports[node].lost:
            self.on_path_lost()

    def reports(self) -> PathReports:
        return self._reports

    def is_isolated(self, now: float) -> bool:
        """Return whether this store once received probes but no longer receives them from any guard."""
        return bool(self._reports) and all(
            now - report.received_at >= REPORT_MAX_AGE_SECONDS for report in self._reports.values()
        )

    def encode_reports(self, now: float) -> bytes:
        """Encode the valid reports for the leader, as a JSON list of [node, age, lost paths]."""
        fresh = merge_reports(now, self._reports)
        return json.dumps(
            [[n, round(now - report.received_at, 3), sorted(report.lost)] for n, report in fresh.items()]
        ).encode()


def decode_reports(data: bytes, received_at: float) -> PathReports:
    """Decode the reports that another store sent. Return no reports if the data is malformed."""
    try:
        return {
            node: PathReport(received_at - age, frozenset(NetworkPath(*path) for path in lost))
            for node, age, lost in json.loads(data)
        }
    except ValueError, TypeError:
        return {}


def has_lost_path(data: bytes) -> bool:
    """Return whether encoded reports contain a lost path, without decoding them."""
    return b", [[" in data  # An age is followed by either [] or a list of paths, which are lists themselves.


class LostPaths:
    """The network paths on which the probes of guards fail, which show users which network is down.

    Every member tracks them, so that a new leader knows since when each has been lost.
    """

    def __init__(self, wall_clock: Callable[[], float] = time.time) -> None:
        self._wall_clock = wall_clock
        self._since: dict[tuple[str, NetworkPath], tuple[float, int]] = {}
        """For each guard's node and path, when the path was first lost, on the monotonic and the wall clock."""
        self.reported: frozenset[tuple[str, NetworkPath]] = frozenset()
        """The paths that have been lost long enough to be reported."""

    def update(self, reports: PathReports, now: float) -> None:
        """Update the lost paths from the current report of each guard, given by node."""
        if not self._since and not any(report.lost for report in reports.values()):  # the common case
            return
        present = {(node, path) for node, report in reports.items() for path in report.lost}
        wall = int(self._wall_clock())
        self._since = {key: self._since.get(key, (now, wall)) for key in present}
        self.reported = frozenset(key for key, (since, _) in self._since.items() if now - since >= REPORT_DELAY_SECONDS)

    def iter_paths_from_node(self, node: str) -> Iterable[api.WayView]:
        """Yield the lost paths from a node. The loss of large packets is left out where small packets are lost too."""
        lost = sorted(path for name, path in self.reported if name == node)
        for path in lost:
            if not path.large or path._replace(large=False) not in lost:
                view = api.WayView(node=path.store, network=path.network, large=path.large)
                view.since.seconds = self._since[node, path][1]
                yield view


class ReachabilityMonitor:
    """Checks how well the guards reach the leader, and transfers leadership to a better-connected voter."""

    def __init__(
        self,
        name: str,
        engine: ReconfigurableEngine,
        probes: PathReportTracker,
        get_members: Callable[[], Iterable[Member]],
        *,
        may_transfer: Callable[[], bool],
        prefer_nodes: bool = False,
        get_serving: Callable[[], Set[str]] = frozenset,
        get_primary_site: Callable[[], str] = str,
    ) -> None:
        """Create the monitor. While ``may_transfer`` returns False, it only reports faults.

        ``get_serving`` returns the nodes that hold a group, whose leases expire soon if they cannot reach this leader.
        With ``prefer_nodes``, this member leads only while no node is as well connected.
        """
        self._prefer_nodes = prefer_nodes
        self._get_serving = get_serving
        self._get_primary_site = get_primary_site
        self._name = name
        self._engine = engine
        self._probes = probes
        self._wakeup = asyncio.Event()
        probes.on_path_lost = self.wake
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
        """For each member, the faults from :func:`find_path_faults` that have lasted long enough to be reported."""

    def wake(self) -> None:
        """Check soon, because the leadership, the members or the primary site may have changed."""
        self._wakeup.set()

    def on_peer_report(self, data: bytes) -> None:
        """Check soon if the reports that another store has sent contain a lost path."""
        if has_lost_path(data):
            self.wake()

    async def run(self, get_interval: Callable[[], float], on_change: Callable[[], None]) -> None:
        """Check until cancelled, and call ``on_change`` when faults or lost paths change.

        Checks are at least ``get_interval()`` seconds apart. They pause while there is nothing to act on.
        """
        while True:
            self._wakeup.clear()
            before, now = (self.faults, self.lost_paths.reported), asyncio.get_running_loop().time()
            if self._engine.leadership_proof() is None:
                self._fault_since, self._candidate, self.faults = {}, "", {}
                reports = merge_reports(now, self._probes.reports())
                self.lost_paths.update(reports, now)  # this member may lead soon
                if any(report.lost for report in reports.values()):
                    self.wake()
            else:
                await self._check(now)
            if (self.faults, self.lost_paths.reported) != before:
                on_change()
            await asyncio.sleep(get_interval())
            with suppress(TimeoutError):
                async with asyncio.timeout(IDLE_CHECK_SECONDS):
                    await self._wakeup.wait()

    async def _check(self, now: float) -> None:
        """Update the faults, and transfer leadership if another voter has better connectivity."""
        status = self._engine.status()
        members = {member.name: member for member in self._get_members()}
        reports = merge_reports(
            now, self._probes.reports(), *(decode_reports(data, at) for at, data in status.peer_reports.values())
        )
        self.lost_paths.update(reports, now)
        primary_site = self._get_primary_site()
        is_remote = any(member.site != primary_site for member in members.values() if member.name == self._name)
        is_misplaced = is_remote or self._prefer_nodes
        if not is_misplaced and not any(report.lost for report in reports.values()):  # the common case
            self._fault_since, self._candidate, self.faults = {}, "", {}
            return
        self.wake()  # Delays and backoffs end without an event.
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
        better = find_better_leader(
            self._name, eligible, reports, members, primary_site, prefer_nodes=self._prefer_nodes
        )
        candidate = urgent or better or ""
        if candidate != self._candidate:
            self._candidate, self._candidate_since = candidate, now
            return
        persisted = now - self._candidate_since >= FAULT_DELAY_SECONDS
        if candidate and (urgent or persisted) and self._may_transfer() and now >= self._next_transfer_at:
            was_stable = now - self._next_transfer_at > MAX_BACKOFF_SECONDS
            self._backoff = MIN_BACKOFF_SECONDS if was_stable else min(2 * self._backoff, MAX_BACKOFF_SECONDS)
            self._next_transfer_at = now + self._backoff
            if self._prefer_nodes:
                log.info("transferring leadership to %s, because this witness is shared", candidate)
            else:
                log.warning("transferring leadership to %s, which the guards reach better than this store", candidate)
            await self._engine.transfer_leadership(candidate)

    def _persistent_faults(self, faults: Mapping[str, Set[str]], now: float) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Yield each member with those of its faults that have lasted long enough to be reported."""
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
