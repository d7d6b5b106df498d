"""Monitor whether this node can announce virtual IPs by BGP, and whether it announces those that it holds.

A node that cannot announce is cut off from its clients like a node whose gateway does not respond, so the problem is
reported as a network fault of that level. The fault is that of a pseudo-interface for each IP version.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import anyio

from hasys.model.coded_messages import msg
from hasys.model.network_faults import FaultLevel, InterfaceFault, bgp_interface
from hasys.monitors.bgp_daemons import BgpState, ip_version, query_daemon
from hasys.monitors.interface_health import FlapDamper

POLL_SECONDS = 0.5
"""The interval between queries. It is less than the time for which the leader waits for the same fault elsewhere."""
EXPORT_RECHECK_SECONDS = 5.0
"""The interval between checks of an address that was exported. Each address costs the daemon one command."""
EXPORT_GRACE_SECONDS = 3.0
"""The time that the daemon may take to export an address."""


@dataclass(slots=True)
class _HeldAddress:
    """The export state of an address that this node holds."""

    on_problem: Callable[[], None]
    check_at: float = 0.0
    missing_since: float | None = None
    problem: str = ""


class BgpMonitor:
    """Polls the BGP daemon while one of this node's groups has a BGP address. Each agent has one instance."""

    def __init__(
        self,
        on_change: Callable[[], Awaitable[None]],
        query: Callable[[Collection[str]], Awaitable[BgpState]] = query_daemon,
    ) -> None:
        """Create the monitor. ``on_change`` is called when :attr:`faults` has changed."""
        self.faults: tuple[InterfaceFault, ...] | None = ()
        """The current faults, or None until the daemon has been queried for the first time."""
        self._on_change = on_change
        self._query = query
        self._state: BgpState | None = None
        self._dampers: dict[int, FlapDamper] = {}
        """The flap history of each IP version that is monitored."""
        self._held: dict[str, _HeldAddress] = {}
        self._versions_changed = anyio.Event()

    def set_versions(self, versions: Collection[int]) -> None:
        """Set the IP versions of the addresses that this node may have to announce."""
        if set(versions) != self._dampers.keys():
            if not self._dampers:
                self.faults = None
            self._dampers = {version: self._dampers.get(version, FlapDamper()) for version in sorted(versions)}
            self._versions_changed.set()

    async def find_session_problem(self, address: str) -> str:
        """Return why this node could not announce the address, or ""."""
        return (self._state or await self._query(())).session_problem(ip_version(address))

    def export_problem(self, address: str) -> str:
        """Return why an address that is being watched is not announced, or ""."""
        return self._held[address].problem

    @contextmanager
    def watch(self, address: str, on_problem: Callable[[], None]) -> Iterator[None]:
        """Check the export of an address while the context is active.

        ``on_problem`` is called after each check that does not find the route, and when the problem ends.
        """
        held = self._held[address] = _HeldAddress(on_problem)
        try:
            yield
        finally:
            if self._held.get(address) is held:
                del self._held[address]

    async def run(self) -> None:
        """Monitor the daemon until cancelled."""
        while True:
            self._versions_changed = anyio.Event()
            if self._dampers:
                await self._poll()
            else:
                self._state = None
            faults = tuple(filter(None, map(self._evaluate_fault, self._dampers)))
            if faults != self.faults:
                self.faults = faults
                await self._on_change()
            with anyio.move_on_after(POLL_SECONDS if self._dampers else None):
                await self._versions_changed.wait()

    async def _poll(self) -> None:
        due = {address for address, held in self._held.items() if anyio.current_time() >= held.check_at}
        state = self._state = await self._query(due)
        now = anyio.current_time()
        for address, held in self._held.items():
            before = held.problem
            if problem := state.session_problem(ip_version(address)):
                held.problem, held.missing_since, held.check_at = problem, None, now
            elif address in state.exported:
                held.problem, held.missing_since, held.check_at = "", None, now + EXPORT_RECHECK_SECONDS
            elif address in due:
                held.missing_since = now if held.missing_since is None else held.missing_since
                if now >= held.missing_since + EXPORT_GRACE_SECONDS:
                    held.problem = state.describe_missing_export(address)
            if held.problem != before or held.missing_since is not None:
                held.on_problem()

    def _evaluate_fault(self, version: int) -> InterfaceFault | None:
        """Return the fault of an IP version, or None.

        A missing export is a fault of the node only if it affects every held address, because all groups then leave.
        """
        assert self._state is not None
        problems = [held.problem for address, held in sorted(self._held.items()) if ip_version(address) == version]
        problem = self._state.session_problem(version) or (problems[0] if problems and all(problems) else "")
        name = bgp_interface(version)
        if self._dampers[version].observe(not problem, anyio.current_time()):
            return None
        if problem:
            return InterfaceFault(name, FaultLevel.GATEWAY, problem)
        recovered = msg("network_check.just_recovered", "{interface} has just recovered", interface=name)
        return InterfaceFault(name, FaultLevel.UNSTEADY, recovered)
