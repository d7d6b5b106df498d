"""Test the faults that the BGP monitor derives from the daemon's state, in virtual time, and the order of the MEDs."""

from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from itertools import pairwise

import anyio
import pytest
from anyio.lowlevel import checkpoint

from hasys.model.network_faults import FaultLevel
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.monitors.bgp_daemons import BgpState
from hasys.monitors.bgp_monitor import (
    EXPORT_FAILURE_MEMORY_SECONDS,
    EXPORT_GRACE_SECONDS,
    EXPORT_RECHECK_SECONDS,
    POLL_SECONDS,
    BgpMonitor,
)
from hasys.resources.virtual_ip.bgp_driver import metric_of
from tests.support.messages import english

pytestmark = pytest.mark.anyio

FIRST, SECOND = "192.0.2.1", "192.0.2.2"


class Daemon:
    """A fake daemon with a monitor that polls it."""

    def __init__(self) -> None:
        self.sessions = {4: ["uplink4"], 6: ["uplink6"]}
        self.exported = {FIRST, SECOND}
        self.queries = 0
        self.monitor = BgpMonitor(checkpoint, self._query)

    async def _query(self, addresses: Collection[str]) -> BgpState:
        self.queries += 1
        return BgpState("BIRD", "", dict(self.sessions), frozenset(self.exported.intersection(addresses)))

    async def faults_after(self, seconds: float) -> dict[str, FaultLevel]:
        await anyio.sleep(seconds + POLL_SECONDS + 0.01)
        assert self.monitor.faults is not None
        return {fault.interface: fault.fault for fault in self.monitor.faults}


@asynccontextmanager
async def monitored(*versions: int) -> AsyncIterator[Daemon]:
    daemon = Daemon()
    daemon.monitor.set_versions(versions)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(daemon.monitor.run)
        yield daemon
        tasks.cancel_scope.cancel()


async def test_daemon_is_not_queried_without_bgp_addresses() -> None:
    async with monitored() as daemon:
        assert await daemon.faults_after(60) == {}
        assert daemon.queries == 0


async def test_health_is_unknown_until_the_first_query() -> None:
    async with monitored(4) as daemon:
        assert daemon.monitor.faults is None


async def test_lost_session_affects_its_ip_version_and_recovers_after_a_hold_down() -> None:
    async with monitored(4, 6) as daemon:
        assert await daemon.faults_after(0) == {}
        daemon.sessions[6] = []
        assert await daemon.faults_after(0) == {"BGP/IPv6": FaultLevel.GATEWAY}
        assert await daemon.monitor.find_session_problem("2001:db8::1") == english(
            "bgp.no_session", daemon="BIRD", version=6
        )
        daemon.sessions[6] = ["uplink6"]
        assert await daemon.faults_after(0) == {"BGP/IPv6": FaultLevel.UNSTEADY}
        assert await daemon.faults_after(1) == {}


async def test_fault_ends_with_the_last_bgp_address() -> None:
    async with monitored(4) as daemon:
        daemon.sessions[4] = []
        assert await daemon.faults_after(0)
        daemon.monitor.set_versions(())
        assert await daemon.faults_after(0) == {}


async def test_missing_export_is_a_node_fault_only_if_no_address_is_exported() -> None:
    async with monitored(4) as daemon:
        monitor = daemon.monitor
        daemon.exported = {SECOND}
        with monitor.watch(FIRST, lambda: None) as first, monitor.watch(SECOND, lambda: None):
            await daemon.faults_after(EXPORT_GRACE_SECONDS / 2)
            assert first.problem == ""
            assert await daemon.faults_after(EXPORT_GRACE_SECONDS) == {}
            assert first.problem == english("bgp.not_exported", daemon="BIRD", address=FIRST)
            daemon.exported = set()
            faults = await daemon.faults_after(EXPORT_RECHECK_SECONDS + EXPORT_GRACE_SECONDS)
            assert faults == {"BGP/IPv4": FaultLevel.GATEWAY}


@pytest.mark.parametrize("is_tested_again", [False, True])
async def test_failure_to_export_is_remembered_after_the_address_has_left(is_tested_again: bool) -> None:
    async with monitored(4) as daemon:
        daemon.exported = set()
        with daemon.monitor.watch(FIRST, lambda: None):
            await daemon.faults_after(EXPORT_GRACE_SECONDS + 1)
        assert await daemon.faults_after(120) == {"BGP/IPv4": FaultLevel.UNSTEADY}
        if is_tested_again:
            daemon.exported = {FIRST}
            with daemon.monitor.watch(FIRST, lambda: None):
                assert await daemon.faults_after(0) == {}
        else:
            assert await daemon.faults_after(EXPORT_FAILURE_MEMORY_SECONDS) == {}


async def test_session_that_just_returned_is_not_remembered_as_a_failure_to_export() -> None:
    async with monitored(4) as daemon:
        daemon.sessions[4], daemon.exported = [], set()
        with daemon.monitor.watch(FIRST, lambda: None):
            await daemon.faults_after(0)
            daemon.sessions[4] = ["uplink4"]
            await daemon.faults_after(0)
        assert await daemon.faults_after(5) == {}


async def test_new_export_is_noticed_before_the_next_regular_query() -> None:
    async with monitored(4) as daemon:
        daemon.exported = set()
        await daemon.faults_after(0)
        with daemon.monitor.watch(FIRST, lambda: None) as export:
            await anyio.sleep(0.05)
            was_pending = export.is_pending
            daemon.exported = {FIRST}
            await anyio.sleep(0.05)
            assert (was_pending, export.is_pending) == (True, False)


def test_metric_falls_with_the_epoch_across_restores() -> None:
    epochs = [1, 2, 500_000, *(jumps * RECOVERY_JUMP + 500_000 + n for jumps in (1, 2, 5, 300) for n in (0, 1))]
    metrics = [metric_of(epoch) for epoch in epochs]
    assert all(2**32 - 1 > earlier > later > 0 for earlier, later in pairwise(metrics))
