"""Make new TCP connections wait while a group stops on one node and starts on another.

:class:`GroupConnectionHold` decides when the addresses of one group are held. :class:`ConnectionHolds` applies the
holds of all groups to the kernel. A hold only spares clients an error, so its failure never prevents a start or a stop.
"""

import logging
import math
from collections.abc import Callable, Collection, Iterable, Mapping

import anyio
from anyio import to_thread
from anyio.abc import TaskGroup

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.guard.nft import NftError, NftUnavailable
from hasys.reconciler.groups.resource_runner import ResourceRunner
from hasys.reconciler.network.connection_hold_filter import Hold, HoldMode
from hasys.resources.driver import AddressTarget
from hasys.resources.virtual_ip.busy_connections import Activity
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

DEFAULT_HOLD_SECONDS = 60.0
"""The limit of a hold if the VirtualIP has no ``connectionHold``."""
LISTEN_GRACE_SECONDS = 5.0
"""The time for which a hold outlasts the group's start, because a service may count as started before it listens."""
CLOSED_SECONDS = 5.0
"""The longest time for which a stop or a start admits no connection. After that, a program that listens gets them."""
DRAIN_SECONDS = {Activity.IDLE: 0.0, Activity.IN_FLIGHT: 0.2, Activity.UNACCEPTED: 1.0}
"""The longest time for which each kind of connection delays a stop."""
DRAIN_POLL_SECONDS = 0.005
"""The interval between checks of the connections that delay a stop."""
CHECK_SECONDS = 0.1
"""The interval at which the kernel's table is checked while an address is held."""
APPLY_TIMEOUT_SECONDS = 0.5
"""The longest time for which a start or a stop waits for the kernel to apply a hold."""


class ConnectionHolds:
    """The held addresses of all groups on this node. Groups that move together share each call to the kernel."""

    def __init__(
        self,
        apply: Callable[[Collection[Hold]], None],
        read_activity: Callable[[Collection[str]], Mapping[str, Activity]],
    ) -> None:
        """Create the object. Both functions may block, and are called in a thread."""
        self._apply, self._read_activity = apply, read_activity
        self._deadlines: dict[str, Mapping[Hold, float]] = {}
        """The holds of each group, with the time at which each one ends."""
        self._wakeup, self._applied = anyio.Event(), anyio.Event()
        self._error = ""
        self._draining: dict[str, Collection[str]] = {}
        self._scan_lock = anyio.Lock()
        self._scan_count = 0
        """The number of scans of the connections that have begun."""
        self._activity: Mapping[str, Activity] = {}

    async def hold(self, group: str, deadlines: Mapping[Hold, float]) -> None:
        """Replace the holds of a group, and return when new ones are in effect."""
        previous, self._deadlines[group] = self._deadlines.get(group, {}), deadlines
        if _unexpired(deadlines) != _unexpired(previous):
            self._wakeup.set()
            with anyio.move_on_after(APPLY_TIMEOUT_SECONDS):
                await self._applied.wait()

    def release(self, group: str) -> None:
        """End the holds of a group."""
        if self._deadlines.pop(group, None):
            self._wakeup.set()

    async def drain(self, group: str, addresses: Collection[str]) -> None:
        """Wait until the short-lived connections of these addresses have ended, within :data:`DRAIN_SECONDS`."""
        began, self._draining[group] = anyio.current_time(), addresses
        try:
            with anyio.move_on_after(max(DRAIN_SECONDS.values())):
                while DRAIN_SECONDS[await self._scan(addresses)] > anyio.current_time() - began:  # noqa: ASYNC110
                    await anyio.sleep(DRAIN_POLL_SECONDS)
        except OSError as e:
            log.info("%s: cannot list the connections: %s", group, e)
        finally:
            self._draining.pop(group, None)

    async def _scan(self, addresses: Collection[str]) -> Activity:
        """Return the highest activity of the addresses, from a scan that began after this call."""
        count = self._scan_count
        async with self._scan_lock:
            if count == self._scan_count or not self._activity.keys() >= set(addresses):
                self._scan_count, self._activity = self._scan_count + 1, {}
                draining = set(addresses).union(*self._draining.values())
                self._activity = await run_abandonable(self._read_activity, draining)
            return max(self._activity[address] for address in addresses)

    async def run(self) -> None:
        """Keep the kernel's table up to date until cancelled."""
        holds: list[Hold] = []
        while True:
            with anyio.move_on_after(CHECK_SECONDS if holds else math.inf):
                await self._wakeup.wait()
            applied, self._applied, self._wakeup = self._applied, anyio.Event(), anyio.Event()
            holds = [hold for deadlines in self._deadlines.values() for hold in _unexpired(deadlines)]
            try:
                await to_thread.run_sync(self._apply, holds)
                self._error = ""
            except (NftError, NftUnavailable, OSError) as e:
                if str(e) != self._error:
                    log.warning("cannot make new connections wait, so a move may refuse some: %s", e)
                self._error = str(e)
            applied.set()


class GroupConnectionHold:
    """Holds the addresses of one group during its start and its graceful stop in one epoch."""

    def __init__(self, group: str, holds: ConnectionHolds | None, tasks: TaskGroup, wake: Callable[[], None]) -> None:
        """Create the hold. It does nothing if ``holds`` is None."""
        self._group, self._holds, self._tasks, self._wake = group, holds, tasks, wake
        self._permitted_at: float | None = None
        self._is_start_over = False
        self._is_stopping = self._is_drained = False

    async def hold_for_start(self, runners: Collection[ResourceRunner], *, should_run: bool, permitted: bool) -> None:
        """Keep the addresses from refusing connections until the group is up, or until its start has failed.

        Call this in every pass, before an address is added. An address that a previous agent added is not held, and
        neither is a group of addresses alone, whose services already listen.
        """
        if self._holds is None:
            return
        if not should_run:
            self._permitted_at, self._is_start_over = None, False
            self.release()
        elif all(isinstance(runner.resource, pb.VirtualIP) for runner in runners) or any(
            runner.has_given_up and not runner.is_up for runner in runners
        ):
            self._is_start_over = self._is_start_over or permitted
            self.release()
        elif not self._is_start_over:
            now = anyio.current_time()
            if permitted and self._permitted_at is None:
                self._permitted_at = now
            began = now if self._permitted_at is None else self._permitted_at
            self._is_start_over = all(runner.is_up for runner in runners)
            latest = now + LISTEN_GRACE_SECONDS if self._is_start_over else math.inf
            limits = _limits(runner for runner in runners if not runner.adopted)
            deadlines = {(HoldMode.REFUSED, a): min(began + limit, latest) for a, limit in limits.items()}
            # A start command may listen only briefly, as "nginx -t" does, which resets the connections that arrive.
            if permitted and any(runner.driver.is_launch_pending and not runner.is_up for runner in runners):
                deadlines |= {(HoldMode.ALL, a): began + min(limit, CLOSED_SECONDS) for a, limit in limits.items()}
            await self._holds.hold(self._group, deadlines)

    async def hold_for_restart(self, runners: Iterable[ResourceRunner], at_most: float = math.inf) -> None:
        """Make the connections wait that would be refused. Programs that keep running keep getting theirs."""
        if self._holds is not None and not self._is_stopping:
            now, limits = anyio.current_time(), _limits(runners)
            deadlines = {(HoldMode.REFUSED, address): now + min(limit, at_most) for address, limit in limits.items()}
            await self._holds.hold(self._group, deadlines)

    def poll_drained(self, runners: Iterable[ResourceRunner]) -> bool:
        """Stop admitting connections on the first call, and return whether the service may stop now."""
        if not self._is_stopping:
            self._is_stopping = True
            limits = _limits(runner for runner in runners if runner.is_present)
            if self._holds is None or not limits:
                self._is_drained = True
            else:
                self._tasks.start_soon(self._close_and_drain, self._holds, limits)
        return self._is_drained

    async def _close_and_drain(self, holds: ConnectionHolds, limits: Mapping[str, float]) -> None:
        now = anyio.current_time()
        deadlines = {(HoldMode.ALL, address): now + min(limit, CLOSED_SECONDS) for address, limit in limits.items()}
        deadlines |= {(HoldMode.REFUSED, address): now + limit for address, limit in limits.items()}
        await holds.hold(self._group, deadlines)
        await holds.drain(self._group, limits.keys())
        self._is_drained = True
        self._wake()

    def release(self) -> None:
        """End every hold of the group, including one of an earlier epoch."""
        if self._holds is not None:
            self._holds.release(self._group)


def _unexpired(deadlines: Mapping[Hold, float]) -> set[Hold]:
    now = anyio.current_time()
    return {hold for hold, deadline in deadlines.items() if now < deadline}


def _limits(runners: Iterable[ResourceRunner]) -> dict[str, float]:
    """Return the limit in seconds of each address that may be held. The address of a farm is never held."""
    limits: dict[str, float] = {}
    for runner in runners:
        if isinstance(runner.resource, pb.VirtualIP):
            spec = runner.resource.spec
            is_set = spec.HasField("connection_hold")
            limit = duration_field_seconds(spec, "connection_hold") if is_set else DEFAULT_HOLD_SECONDS
            targets = runner.driver.fence_targets() if limit else ()
            limits |= {target.address: limit for target in targets if isinstance(target, AddressTarget)}
    return limits
