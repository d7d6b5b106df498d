"""Monitor whether this node can announce virtual IPs by BGP, and whether it announces those that it holds.

A node that cannot announce is cut off from its clients like a node whose gateway does not respond, so the problem is
reported as a network fault of that level. The fault is that of a pseudo-interface for each IP version.
"""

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
EXPORT_FAILURE_MEMORY_SECONDS = 600.0
"""The time for which a node that failed to export attracts no groups. Only a node that holds an address can test its
export, so a group would otherwise alternate between two misconfigured nodes."""
FAST_POLL_SECONDS = 0.02
"""The interval between queries just after an address was added, because tickle ACKs wait for its export."""


@dataclass(slots=True)
class Export:
    """The export state of an address that this node holds."""

    on_change: Callable[[], None]
    added_at: float
    is_pending: bool = True
    """Whether the address is new, and has neither been exported nor run into a problem."""
    problem: str = ""
    """Why the address is not announced, or ""."""
    needs_route: bool = True
    """Whether the kernel may lack the route, which network managers delete. The driver clears the flag."""
    check_at: float = 0.0
    missing_since: float | None = None

    def update(self, address: str, state: BgpState, now: float) -> None:
        """Take the result of a query that included the address, or that found no session."""
        before = self.problem, self.is_pending, self.needs_route
        if problem := state.session_problem(ip_version(address)):
            self.problem, self.missing_since, self.check_at = problem, None, now
        elif address in state.exported:
            self.problem, self.missing_since, self.check_at = "", None, now + EXPORT_RECHECK_SECONDS
        else:
            self.missing_since = now if self.missing_since is None else self.missing_since
            self.needs_route |= now >= self.added_at + POLL_SECONDS
            is_overdue = now >= self.missing_since + EXPORT_GRACE_SECONDS
            self.problem = state.describe_missing_export(address) if is_overdue else ""
        self.is_pending &= not (self.problem or address in state.exported)
        if (self.problem, self.is_pending, self.needs_route) != before:
            self.on_change()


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
        self._export_failures: dict[int, tuple[str, float]] = {}
        """For each IP version, the last failure to export any address, and the time at which it is forgotten."""
        self._held: dict[str, Export] = {}
        self._wakeup = anyio.Event()

    def set_versions(self, versions: Collection[int]) -> None:
        """Set the IP versions of the addresses that this node may have to announce."""
        if set(versions) != self._dampers.keys():
            if not self._dampers:
                self.faults = None
            self._dampers = {version: self._dampers.get(version, FlapDamper()) for version in sorted(versions)}
            self._wakeup.set()

    async def find_session_problem(self, address: str) -> str:
        """Return why this node could not announce the address, or ""."""
        return (self._state or await self._query(())).session_problem(ip_version(address))

    @contextmanager
    def watch(self, address: str, on_change: Callable[[], None]) -> Iterator[Export]:
        """Check the export of an address while the context is active, and call ``on_change`` when its state changes."""
        held = self._held[address] = Export(on_change, anyio.current_time())
        self._wakeup.set()
        try:
            yield held
        finally:
            if self._held.get(address) is held:
                del self._held[address]

    async def run(self) -> None:
        """Monitor the daemon until cancelled."""
        while True:
            self._wakeup = anyio.Event()
            if self._dampers:
                await self._poll()
            else:
                self._state = None
            faults = tuple(filter(None, map(self._evaluate_fault, self._dampers)))
            if faults != self.faults:
                self.faults = faults
                await self._on_change()
            with anyio.move_on_after(self._poll_interval() if self._dampers else None):
                await self._wakeup.wait()

    async def _poll(self) -> None:
        due = {address for address, held in self._held.items() if anyio.current_time() >= held.check_at}
        state = self._state = await self._query(due)
        now = anyio.current_time()
        for address, held in self._held.items():
            if address in due or state.session_problem(ip_version(address)):
                held.update(address, state, now)

    def _poll_interval(self) -> float:
        recently = anyio.current_time() - POLL_SECONDS
        is_waiting = any(held.is_pending and held.added_at > recently for held in self._held.values())
        return FAST_POLL_SECONDS if is_waiting else POLL_SECONDS

    def _evaluate_fault(self, version: int) -> InterfaceFault | None:
        """Return the fault of an IP version, or None.

        A missing export is a fault of the node only if it affects every held address, because all groups then leave.
        """
        assert self._state is not None
        name, now = bgp_interface(version), anyio.current_time()
        exports = [held for address, held in sorted(self._held.items()) if ip_version(address) == version]
        problem = self._state.session_problem(version)
        if not problem and exports and all(export.problem for export in exports):
            problem = exports[0].problem
            self._export_failures[version] = problem, now + EXPORT_FAILURE_MEMORY_SECONDS
        elif any(not (export.problem or export.is_pending) for export in exports):
            self._export_failures.pop(version, None)
        is_steady = self._dampers[version].observe(not problem, now)
        if problem:
            return InterfaceFault(name, FaultLevel.GATEWAY, problem)
        failure, forgotten_at = self._export_failures.get(version, ("", now))
        if now < forgotten_at:
            return InterfaceFault(name, FaultLevel.UNSTEADY, failure)
        recovered = msg("network_check.just_recovered", "{interface} has just recovered", interface=name)
        return None if is_steady else InterfaceFault(name, FaultLevel.UNSTEADY, recovered)
