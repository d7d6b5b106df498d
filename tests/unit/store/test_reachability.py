"""Test how the guards' path reports select the best leader and identify the faulty port or network."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import cast

import pytest

from hasys.config import Member
from hasys.lease.connectivity_probe import NetworkPath, ProbeRequest
from hasys.model.network_faults import LARGE_PACKETS_LOST
from hasys.store.interfaces import EngineStatus, ReconfigurableEngine
from hasys.store.leader.guard_reachability import (
    FAULT_DELAY_SECONDS,
    IDLE_CHECK_SECONDS,
    PROBE_ROUND_SECONDS,
    REPORT_DELAY_SECONDS,
    REPORT_MAX_AGE_SECONDS,
    LostPaths,
    PathReport,
    PathReportTracker,
    ReachabilityMonitor,
    decode_reports,
    find_better_leader,
    find_path_faults,
    has_lost_path,
    merge_faults,
    merge_reports,
)
from tests.support.cli import virtual_time

MEMBERS = {
    name: Member(name, role, (f"10.77.0.{host}", f"10.78.0.{host}"))
    for host, (name, role) in enumerate({"n1": "Voter", "n2": "Voter", "w": "Witness"}.items(), start=1)
}
BOTH_NETWORKS = (0, 1)
BOTH_SIZES = (False, True)


def lost_paths(
    *stores: str, networks: tuple[int, ...] = BOTH_NETWORKS, sizes: tuple[bool, ...] = BOTH_SIZES
) -> PathReport:
    return PathReport(0.0, frozenset(NetworkPath(s, n, large) for s in stores for n in networks for large in sizes))


def leader_status(leader: str, **cut: tuple[str, ...]) -> EngineStatus:
    others = frozenset(MEMBERS.keys() - {leader})
    return EngineStatus(
        "Leader", leader, 1, 1, 1, tuple(MEMBERS), tuple(others), True, unreachable=cut, responsive=others
    )


HEALTHY = {"n1": lost_paths(), "n2": lost_paths()}
WITNESS_PORT_BLOCKED = {"n1": lost_paths("w"), "n2": lost_paths("w")}
N1_PORT_BLOCKED = {"n1": lost_paths(), "n2": lost_paths("n1")}
N1_RECEIVES_NOTHING = {"n1": lost_paths("n2", "w"), "n2": lost_paths()}
N1_SMALL_PACKETS_ONLY = {"n1": lost_paths("n2", "w", sizes=(True,)), "n2": lost_paths("n1", sizes=(True,))}


@pytest.mark.parametrize(
    ("reports", "leader", "better"),
    [
        ({}, "w", None),
        (HEALTHY, "w", None),
        (HEALTHY, "n1", None),
        (WITNESS_PORT_BLOCKED, "w", "n1"),
        (WITNESS_PORT_BLOCKED, "n1", None),
        ({"n1": lost_paths("w"), "n2": lost_paths()}, "w", "n1"),  # blocked for one guard only
        # the other network works
        ({"n1": lost_paths("w", networks=(0,)), "n2": lost_paths("w", networks=(0,))}, "w", None),
        (N1_PORT_BLOCKED, "n1", "n2"),
        (N1_PORT_BLOCKED, "n2", None),
        (N1_PORT_BLOCKED, "w", None),
        (N1_RECEIVES_NOTHING, "w", "n1"),
        (N1_RECEIVES_NOTHING, "n1", None),
        (N1_SMALL_PACKETS_ONLY, "n1", "n2"),
        (N1_SMALL_PACKETS_ONLY, "n2", None),
        (N1_SMALL_PACKETS_ONLY, "w", None),
        # n1's guard is down but its store runs; any store that n2 reaches will do
        ({"n2": lost_paths("w")}, "w", "n1"),
    ],
)
def test_leadership_moves_to_member_reachable_by_most_guards_and_is_stable(
    reports: dict[str, PathReport], leader: str, better: str | None
) -> None:
    assert find_better_leader(leader, MEMBERS.keys() - {leader}, reports, MEMBERS) == better
    if better is not None:
        assert find_better_leader(better, MEMBERS.keys() - {better}, reports, MEMBERS) is None


@pytest.mark.parametrize(
    ("reports", "leader", "cut", "expected"),
    [
        (HEALTHY, "n1", {}, {}),
        (WITNESS_PORT_BLOCKED, "n1", {}, {"w": {"10.77.0.3 UDP port 7413", "10.78.0.3 UDP port 7413"}}),
        (N1_PORT_BLOCKED, "w", {}, {"n1": {"10.77.0.1 UDP port 7413", "10.78.0.1 UDP port 7413"}}),
        (N1_RECEIVES_NOTHING, "w", {}, {"n1": {"10.77.0.1 UDP port 7413", "10.78.0.1 UDP port 7413"}}),
        (
            {"n1": lost_paths("w", networks=(1,)), "n2": lost_paths("w", networks=(1,))},
            "n1",
            {},
            {"w": {"10.78.0.3 UDP port 7413"}},
        ),
        (N1_SMALL_PACKETS_ONLY, "w", {}, {"n1": {LARGE_PACKETS_LOST}}),
        (
            {
                "n1": lost_paths("n2", "w", networks=(0,), sizes=(True,)),
                "n2": lost_paths("n1", networks=(0,), sizes=(True,)),
            },
            "w",
            {},
            {"n1": {"10.77.0.1 with large packets"}},
        ),
        # A network that is also down for consensus traffic is reported separately.
        ({"n1": lost_paths("w", networks=(1,)), "n2": lost_paths("w", networks=(1,))}, "n1", {"w": ("10.78.0.3",)}, {}),
    ],
)
def test_path_fault_is_attributed_to_member_that_causes_it(
    reports: dict[str, PathReport], leader: str, cut: dict[str, tuple[str, ...]], expected: dict[str, set[str]]
) -> None:
    assert find_path_faults(reports, MEMBERS, leader_status(leader, **cut), leader) == expected


def test_no_port_fault_for_store_that_is_unresponsive_to_leader() -> None:
    status = EngineStatus("Leader", "n1", 1, 1, 1, tuple(MEMBERS), ("n2", "w"), True, responsive=frozenset({"n2"}))
    assert find_path_faults(WITNESS_PORT_BLOCKED, MEMBERS, status, "n1") == {}


def test_newest_report_from_any_store_wins_and_old_reports_expire() -> None:
    local, remote = PathReportTracker(), PathReportTracker()
    local.on_probe(ProbeRequest("n1", 1, NetworkPath("w", 0)), 100.0)
    remote.on_probe(ProbeRequest("n1", 2, NetworkPath("n2", 0), frozenset({NetworkPath("w", 0)})), 900.5)
    reports = merge_reports(101.0, local.reports(), decode_reports(remote.encode_reports(900.6), 101.0))
    assert reports == {"n1": PathReport(pytest.approx(100.9), frozenset({NetworkPath("w", 0)}))}
    assert merge_reports(100.9 + REPORT_MAX_AGE_SECONDS, reports) == {}
    assert decode_reports(b"", 1.0) == decode_reports(b"[1]", 1.0) == {}


def test_lost_paths_of_reconnected_guard_are_ignored_at_first() -> None:
    tracker, cut = PathReportTracker(), lost_paths("n2", "w").lost
    for probe_time in (100.0, 100.5, 103.0, 103.9, 104.8, 105.0):
        tracker.on_probe(ProbeRequest("n1", 1, NetworkPath("w", 0), cut), probe_time)
        assert tracker.reports()["n1"].lost == (frozenset() if 103.0 <= probe_time < 105.0 else cut)


def test_loss_reported_only_once_is_ignored() -> None:
    """After a one-second partition the guard has no replies, and its first probe on each network reports that."""
    tracker, cut = PathReportTracker(), lost_paths("n2", "w").lost
    probes = [(100.0, frozenset()), (101.0, cut), (101.001, cut), (101.1, frozenset()), (101.2, cut), (101.3, cut)]
    counted = []
    for probe_time, reported_lost in probes:
        tracker.on_probe(ProbeRequest("n1", 1, NetworkPath("w", 0), reported_lost), probe_time)
        counted.append(tracker.reports()["n1"].lost)
    assert counted == [frozenset()] * 5 + [cut]


def test_store_is_isolated_once_known_guards_stop_probing() -> None:
    tracker = PathReportTracker()
    assert not tracker.is_isolated(5.0)
    tracker.on_probe(ProbeRequest("n1", 1, NetworkPath("w", 0)), 5.0)
    assert not tracker.is_isolated(5.0 + REPORT_MAX_AGE_SECONDS - 0.1)
    assert tracker.is_isolated(5.0 + REPORT_MAX_AGE_SECONDS)


class FakeEngine:
    """An engine that always leads and records requests to transfer its leadership."""

    def __init__(self, peer_reports: dict[str, tuple[float, bytes]]) -> None:
        self.peer_reports, self.transfers, self.transfer_requested = peer_reports, list[str](), asyncio.Event()

    def leadership_proof(self) -> object:
        return object()

    def status(self) -> EngineStatus:
        return replace(leader_status("w"), peer_reports=self.peer_reports)

    async def transfer_leadership(self, successor: str = "") -> None:
        self.transfers.append(successor)
        self.transfer_requested.set()


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("serving", "reports", "delay", "successor"),
    [
        ({"n1"}, WITNESS_PORT_BLOCKED, 0.0, "n1"),  # a lease is about to expire
        (set(), WITNESS_PORT_BLOCKED, FAULT_DELAY_SECONDS, "n1"),  # no lease depends on it; the fault may pass
        # lease packets are small
        ({"n1"}, {"n1": lost_paths("w", sizes=(True,)), "n2": lost_paths()}, FAULT_DELAY_SECONDS, "n2"),
    ],
)
async def test_leader_transfers_once_and_immediately_only_if_a_lease_is_at_risk(
    serving: set[str], reports: dict[str, PathReport], delay: float, successor: str
) -> None:
    remote = PathReportTracker()
    engine = FakeEngine({})
    monitor = ReachabilityMonitor(
        "w",
        cast(ReconfigurableEngine, engine),
        PathReportTracker(),
        MEMBERS.values,
        may_transfer=lambda: True,
        get_serving=lambda: serving,
    )
    transfer_times: list[float] = []
    for now in (tenth / 10 for tenth in range(1, 50)):
        for guard, report in reports.items():
            remote.on_probe(ProbeRequest(guard, 1, NetworkPath("n2", 0), report.lost), now)
        engine.peer_reports = {"n2": (now, remote.encode_reports(now))}
        await monitor._check(now)
        transfer_times += [now] * (len(engine.transfers) - len(transfer_times))
    # at the second check, or the first one after the delay
    assert transfer_times == [pytest.approx(delay + 0.15, abs=0.06)]
    assert engine.transfers == [successor]


@pytest.mark.anyio
async def test_removed_member_does_not_transfer_leadership() -> None:
    engine = FakeEngine({})
    monitor = ReachabilityMonitor(
        "gone", cast(ReconfigurableEngine, engine), PathReportTracker(), MEMBERS.values, may_transfer=lambda: True
    )
    await monitor._check(1.0)
    assert engine.transfers == []


CHECK_INTERVAL = 0.07


class CountingEngine(FakeEngine):
    """An engine that counts the checks of a monitor, and leads only if ``is_leader`` is true."""

    def __init__(self, *, is_leader: bool) -> None:
        super().__init__({})
        self.is_leader, self.checks = is_leader, 0

    def leadership_proof(self) -> object:
        self.checks += 1
        return object() if self.is_leader else None


@asynccontextmanager
async def running_monitor(engine: FakeEngine, probes: PathReportTracker) -> AsyncIterator[ReachabilityMonitor]:
    """Yield the running monitor of the witness, one second after its start. Node n1 serves a group."""
    monitor = ReachabilityMonitor(
        "w",
        cast(ReconfigurableEngine, engine),
        probes,
        MEMBERS.values,
        may_transfer=lambda: True,
        get_serving=lambda: {"n1"},
    )
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(monitor.run(lambda: CHECK_INTERVAL, lambda: None))
        await asyncio.sleep(1)
        yield monitor
        task.cancel()


async def send_probes(probes: PathReportTracker, report: PathReport, rounds: int, interval: float = 0.5) -> None:
    for _ in range(rounds):
        await asyncio.sleep(interval)
        probes.on_probe(ProbeRequest("n1", 1, NetworkPath("n2", 0), report.lost), virtual_time.now())


@pytest.mark.parametrize("is_leader", [True, False])
def test_monitor_reports_a_lost_path_and_pauses_again_when_it_is_back(is_leader: bool) -> None:
    async def scenario() -> None:
        engine, probes = CountingEngine(is_leader=is_leader), PathReportTracker()
        async with running_monitor(engine, probes) as monitor:
            await send_probes(probes, lost_paths("w", networks=(1,)), rounds=2)
            await asyncio.sleep(REPORT_DELAY_SECONDS + 2 * CHECK_INTERVAL)  # No probe wakes it meanwhile.
            assert monitor.lost_paths.reported
            await send_probes(probes, lost_paths(), rounds=2)
            assert not monitor.lost_paths.reported
            engine.checks = 0
            for _ in range(120):
                await send_probes(probes, lost_paths(), rounds=1)
                monitor.on_peer_report(probes.encode_reports(virtual_time.now()))
            assert engine.checks <= 60 / IDLE_CHECK_SECONDS

    virtual_time.run(scenario())


def test_report_from_another_store_ends_the_pause_of_the_leader() -> None:
    async def scenario() -> None:
        engine, remote = FakeEngine({}), PathReportTracker()
        async with running_monitor(engine, PathReportTracker()) as monitor:
            await send_probes(remote, lost_paths("w"), rounds=2, interval=2 * PROBE_ROUND_SECONDS)
            reported_at = virtual_time.now()
            engine.peer_reports = {"n2": (reported_at, remote.encode_reports(reported_at))}
            monitor.on_peer_report(engine.peer_reports["n2"][1])
            await engine.transfer_requested.wait()
            assert virtual_time.now() == pytest.approx(reported_at + CHECK_INTERVAL)

    virtual_time.run(scenario())


@pytest.mark.parametrize("lossy_nodes", [(), ("n1",), ("n2",), ("n1", "n2")], ids=str)
def test_lost_path_is_found_in_encoded_reports(lossy_nodes: tuple[str, ...]) -> None:
    tracker = PathReportTracker()
    for node in ("n1", "n2"):
        lost = lost_paths("w").lost if node in lossy_nodes else frozenset()
        tracker.on_probe(ProbeRequest(node, 1, NetworkPath("w", 0), lost), 1.0)
    assert has_lost_path(tracker.encode_reports(1.0)) == bool(lossy_nodes)


def test_port_fault_is_omitted_when_whole_address_is_unreachable() -> None:
    assert merge_faults(["10.0.0.2"], ["10.0.0.2 UDP port 7413"]) == ("10.0.0.2",)
    assert merge_faults(["10.1.0.2"], ["10.0.0.2 UDP port 7413"]) == ("10.1.0.2", "10.0.0.2 UDP port 7413")


def test_lasting_path_loss_is_reported_with_its_start_time() -> None:
    """A member that becomes the leader meanwhile reports it too, because it received the earlier reports."""
    paths = LostPaths(lambda: 1_700_000_000.5)
    paths.update({"n1": lost_paths("n2", networks=(1,))}, 10.0)
    assert list(paths.iter_paths_from_node("n1")) == []
    paths.update(
        {"n1": lost_paths("n2", "w", networks=(1,)), "n2": lost_paths("w", networks=(0,), sizes=(True,))}, 11.5
    )
    (view,) = paths.iter_paths_from_node("n1")
    assert (view.node, view.network, view.large, view.since.seconds) == ("n2", 1, False, 1_700_000_000)
    paths.update({"n1": lost_paths(), "n2": lost_paths("w", networks=(0,), sizes=(True,))}, 13.0)
    assert list(paths.iter_paths_from_node("n1")) == []
    assert [(view.node, view.large) for view in paths.iter_paths_from_node("n2")] == [("w", True)]


@pytest.mark.parametrize(
    ("reports", "better"), [(HEALTHY, "n1"), ({"n1": lost_paths("n2"), "n2": lost_paths("n1")}, None)]
)
def test_shared_witness_leads_only_while_no_node_is_as_well_connected(
    reports: dict[str, PathReport], better: str | None
) -> None:
    assert find_better_leader("w", {"n1", "n2"}, reports, MEMBERS, prefer_nodes=True) == better
