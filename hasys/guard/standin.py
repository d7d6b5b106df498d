"""Stands in for a guard that is being replaced: if none is back in time, what its lease no longer covers ends here.

The kernel mutes addresses by itself; a program it lets run. So ``hasys renew`` has this beside each restart of a guard,
loaded and urgent before the old one goes. It acts only while it has the guard's own lock: never beside a guard.
"""

from __future__ import annotations

import fcntl
import os
import select
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress

from hasys.config import NodeConfig
from hasys.guard import realtime
from hasys.guard.elements import NftElements
from hasys.guard.fence import FenceJob, LinuxMachine
from hasys.guard.gate import AddressFilter, FilterError
from hasys.guard.nft import Nft, NftError, NftUnavailable
from hasys.guard.plan import PersistentState, StateFile, StateFileCorrupt
from hasys.guard.ruleset import table_name
from hasys.netlink import RouteNetlink

READY, BACK = "ready", "back"
"""What this process says when it stands, and what it is told when a guard is back."""
LEAD_BUDGETS = 2
"""Fence budgets before the end of a lease at which it acts: one is for a guard that comes at the last moment."""
MAX_INTERVAL_SECONDS, URGENT_INTERVAL_SECONDS = 0.5, 0.01
"""Seconds between two looks, at most; and while a lease is about to end under a living guard."""
ORPHAN_SECONDS = 60.0
"""Seconds for which it goes on when whoever started it has died."""
FENCE_TIMEOUT_SECONDS = 5.0
"""Seconds for a fence: what is left then, such as a disk that hangs, is the next guard's."""
_DISTANT_PAST = float("-inf")


class RestartWatchdog:
    """``load``: what the guard has planned; ``lease_ends``: until when the kernel carries each of these groups; ``lock``: the
    guard's, true while it is ours."""

    def __init__(
        self,
        load: Callable[[], PersistentState],
        lease_ends: Callable[[PersistentState], Mapping[str, float]],
        lock: Callable[[], AbstractContextManager[bool]],
        machine: LinuxMachine,
        fence_budget: float,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._load, self._lease_ends, self._lock, self._machine = load, lease_ends, lock, machine
        self._lead, self._clock, self._sleep = LEAD_BUDGETS * fence_budget, clock, sleep
        self._fenced: set[tuple[str, int]] = set()

    def check(self) -> float:
        """Fence what is about to lose its right, if no guard is there; returns seconds until the next look."""
        remaining = self._time_left()
        if remaining > 0:
            return min(remaining, MAX_INTERVAL_SECONDS)
        with self._lock() as locked:
            if locked and self._time_left() <= 0:  # a guard may have come and gone
                self._fence()
        return URGENT_INTERVAL_SECONDS

    def _unfenced_groups(self, persistent: PersistentState) -> list[str]:
        return [group for group in persistent.held if (group, persistent.plans[group].plan.epoch) not in self._fenced]

    def _time_left(self) -> float:
        """Seconds until it must act."""
        persistent = self._load()
        lease_ends, now = self._lease_ends(persistent), self._clock()
        return min(
            (lease_ends.get(group, _DISTANT_PAST) - self._lead - now for group in self._unfenced_groups(persistent)),
            default=MAX_INTERVAL_SECONDS,
        )

    def _fence(self) -> None:
        """All of the node: its groups lose their right by the same silence."""
        persistent, started = self._load(), self._clock()
        groups = tuple(persistent.plans[group] for group in self._unfenced_groups(persistent))
        job = FenceJob(groups, persistent.agent, "no guard is back", started, _leave_to_kernel, self._machine)
        while not job.step(self._clock) and self._clock() < started + FENCE_TIMEOUT_SECONDS:
            self._sleep(job.retry_delay)
        self._fenced |= {(stored.plan.group, stored.plan.epoch) for stored in groups}


def _leave_to_kernel(groups: Iterable[str]) -> None:
    """The kernel does, at the end of the lease."""


def run(config: NodeConfig) -> None:
    """Say that it stands, and go on until standard input says that a guard is back."""
    watchdog = _create_watchdog(config)
    _check(watchdog)
    realtime.harden()
    print(READY, flush=True)  # noqa: T201
    while not select.select([sys.stdin], [], [], _check(watchdog))[0]:
        pass
    if sys.stdin.readline().strip() != BACK:
        deadline = time.monotonic() + ORPHAN_SECONDS
        while time.monotonic() < deadline:
            time.sleep(_check(watchdog))


def _check(watchdog: RestartWatchdog) -> float:
    try:
        return watchdog.check()
    except (StateFileCorrupt, FilterError, OSError):  # the next guard gives up everything then
        return MAX_INTERVAL_SECONDS


def _create_watchdog(config: NodeConfig) -> RestartWatchdog:
    state_file, address_filter = StateFile(config.run_dir), None
    with suppress(NftUnavailable, NftError, OSError):  # the next guard gives up everything then
        table = table_name(config.instance)
        address_filter = AddressFilter(Nft(), NftElements(table), table, time.monotonic)

    def lease_ends(persistent: PersistentState) -> Mapping[str, float]:
        held = {group: [a.address for a in persistent.plans[group].addresses] for group in persistent.held}
        return address_filter.adopt(held) if address_filter is not None else {}

    @contextmanager
    def lock() -> Iterator[bool]:
        descriptor = os.open(config.run_dir / "guard.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            yield False
        else:
            yield True
        finally:
            os.close(descriptor)

    fence_budget = config.seed_timing().fence_budget
    return RestartWatchdog(state_file.load, lease_ends, lock, LinuxMachine(RouteNetlink(), config.name), fence_budget)
