"""Driver for a VirtualIP that the machine's own BGP daemon announces.

The address is on ``lo`` and has a host route in a separate table (:mod:`hasys.linux.announced_routes`). FRR exports the
address, because it prefers a connected route to any other. BIRD exports the route, because it does not read the metric
of an address. Both carry the same metric, which becomes the MED. Any removal of the address also deletes the route, so
the guard withdraws the announcement at the end of the lease without the agent.
"""

import ipaddress
from collections.abc import Callable

import anyio

from hasys.model.placement_records import RECOVERY_JUMP
from hasys.resources.driver import AddressTarget, Driver, DriverContext, FenceTarget, State, TemporaryError
from hasys.resources.virtual_ip.addresses import AddressTable, AssignedAddress
from hasys.resources.virtual_ip.bgp_status import BgpStatus, ExportStatus
from hasys.resources.virtual_ip.driver import RETRY_SECONDS, record_foreign_address, record_missing_address
from hasys.v1 import objects_pb2

MAX_METRIC = 4_000_000_000
EPOCHS_PER_RECOVERY = 10_000_000
"""The range of metrics for the epochs between two restores or site takeovers."""


def metric_of(epoch: int) -> int:
    """Return a 32-bit metric that falls as the epoch rises, so that routers prefer the route of the latest holder."""
    recoveries, moves = divmod(epoch, RECOVERY_JUMP)
    return MAX_METRIC - (recoveries * EPOCHS_PER_RECOVERY + moves) % MAX_METRIC


class BgpAddressDriver(Driver):
    """The driver of a VirtualIP resource with ``bgp: true``.

    It prepares nothing before the permit, because the daemon announces the address as soon as it is added.
    """

    def __init__(
        self,
        context: DriverContext,
        spec: objects_pb2.VirtualIPSpec,
        addresses: AddressTable,
        monitor: BgpStatus,
        conflict: Callable[[], str] = lambda: "",
        on_announced: Callable[[str, int], None] = lambda address, epoch: None,
        on_removed: Callable[[str], None] = lambda address: None,
    ) -> None:
        """Create the driver. The callbacks are those of :class:`hasys.resources.virtual_ip.driver.VirtualIPDriver`."""
        super().__init__(context)
        parsed = ipaddress.ip_interface(spec.address)
        self.desired = AssignedAddress("lo", str(parsed.ip), parsed.network.prefixlen)
        self._addresses = addresses
        self._monitor = monitor
        self._conflict = conflict
        self._on_announced, self._on_removed = on_announced, on_removed
        self._wait_scope = anyio.CancelScope()

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return () if self._conflict() else (AddressTarget(self.desired.interface, self.desired.address),)

    async def adopt(self) -> bool:
        return not self._conflict() and self.desired in self._assignments()

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, BgpAddressDriver) and previous.desired == self.desired

    async def run(self) -> None:
        if conflict := self._conflict():
            self.set_state(State.FAILED, conflict)
            return
        if self.condition.state is not State.RUNNING:
            self.set_state(State.STARTING)
        with self._monitor.watch(self.desired.address, self._wake) as export:
            while True:
                revision = self._addresses.revision
                with anyio.move_on_after(await self._reconcile(export)) as self._wait_scope:
                    await self._addresses.wait_for_change(revision, self.desired.address)

    async def stop(self, *, force: bool) -> None:
        # The route can exist without the address, if the address was deleted by hand.
        for assigned in () if self._conflict() else sorted({self.desired, *self._assignments()}):
            await self._addresses.remove(assigned, reset_connections=not force)
        self._on_removed(self.desired.address)

    def _assignments(self) -> tuple[AssignedAddress, ...]:
        return self._addresses.assignments(self.desired.address)

    def _wake(self) -> None:
        self._wait_scope.cancel()

    async def _reconcile(self, export: ExportStatus) -> float | None:
        """Repair the address and its route. Return the seconds until the next pass, or None to wait for a change."""
        try:
            while export.needs_route or self._assignments() != (self.desired,):
                await self.context.wait_for_permit()
                export.needs_route = False
                await self._ensure_address()
        except TemporaryError as e:
            export.needs_route = True
            self.set_state(State.STARTING, str(e))
            return RETRY_SECONDS
        self.set_state(State.RUNNING, export.problem, degraded=bool(export.problem))
        if not export.is_pending:  # Before the export, the router would send the answers to tickle ACKs elsewhere.
            self._on_announced(self.desired.address, self.context.instance.epoch)
        return None

    async def _ensure_address(self) -> None:
        """Add the address and its route, and remove the address from every other interface."""
        was_lost = self.condition.state is State.RUNNING and self.desired not in self._assignments()
        for assigned in self._assignments():
            if assigned != self.desired:
                await self._addresses.remove(assigned)
                record_foreign_address(self.context, assigned)
        await self._addresses.add(self.desired, bgp_metric=metric_of(self.context.instance.epoch))
        if was_lost:
            record_missing_address(self.context, self.desired)
