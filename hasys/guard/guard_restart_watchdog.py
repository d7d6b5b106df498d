"""Cover for a guard while it restarts, and fence the node's groups if no guard returns before their leases expire.

The kernel blocks addresses by itself, but it lets programs keep running. ``hasys renew`` therefore runs this process
alongside each restart of a guard, fully loaded and at real-time priority before the old guard exits. It acts only while
it holds the guard's lock, so it never acts at the same time as a guard.
"""

import fcntl
import os
import select
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress

from hasys.config import NodeConfig
from hasys.guard import realtime
from hasys.guard.address_filter import AddressFilter, FilterError
from hasys.guard.address_filter_ruleset import table_name
from hasys.guard.fence import FenceJob, LinuxMachine
from hasys.guard.nft import Nft, NftError, NftUnavailable
from hasys.guard.nft_elements import NftElements
from hasys.guard.state_file import PersistentState, StateFile, StateFileCorrupt
from hasys.linux.netlink import RouteNetlink
from hasys.model.coded_messages import msg

READY, BACK = "ready", "back"
"""The line that this process prints when it is ready, and the line that it receives when a guard is back."""
LEAD_BUDGETS = 2
"""How many fence budgets before the end of a lease this process acts. One is for a guard that returns very late."""
MAX_INTERVAL_SECONDS, URGENT_INTERVAL_SECONDS = 0.5, 0.01
"""The longest interval between two checks, and the interval while a lease is about to expire under a live guard."""
ORPHAN_SECONDS = 60.0
"""How long this process continues beyond the current leases after the process that started it has died."""
FENCE_TIMEOUT_SECONDS = 5.0
"""The time limit for a fence. Anything that remains, such as a hung disk, is left to the next guard."""
_DISTANT_PAST = float("-inf")


class RestartWatchdog:
    """Fences groups whose lease is about to expire while no guard is running.

    ``load`` returns the guard's persistent state, and ``lease_ends`` returns the time until which the kernel carries
    each of its groups. ``lock`` tries to take the guard's lock and yields whether it succeeded.
    """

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
        """Fence the groups if a lease is about to expire and no guard runs. Return the seconds until the next check."""
        remaining = self.seconds_until_fence()
        if remaining > 0:
            return min(remaining, MAX_INTERVAL_SECONDS)
        with self._lock() as locked:
            if locked and self.seconds_until_fence() <= 0:  # a guard may have run in the meantime
                self._fence_all_groups()
        return URGENT_INTERVAL_SECONDS

    def _unfenced_groups(self, persistent: PersistentState) -> list[str]:
        return [group for group in persistent.held if (group, persistent.plans[group].plan.epoch) not in self._fenced]

    def seconds_until_fence(self) -> float:
        """Return the seconds until this process must fence the node's groups if no guard has returned."""
        persistent = self._load()
        lease_ends, now = self._lease_ends(persistent), self._clock()
        return min(
            (lease_ends.get(group, _DISTANT_PAST) - self._lead - now for group in self._unfenced_groups(persistent)),
            default=MAX_INTERVAL_SECONDS,
        )

    def _fence_all_groups(self) -> None:
        """Fence all groups of the node, because the same missing guard ends all of their leases."""
        persistent, started = self._load(), self._clock()
        groups = tuple(persistent.plans[group] for group in self._unfenced_groups(persistent))
        job = FenceJob(
            groups,
            persistent.agent,
            msg("guard_fence.guard_not_restarted", "the guard did not restart in time"),
            started,
            _skip_address_blocking,
            self._machine,
        )
        while not job.step(self._clock) and self._clock() < started + FENCE_TIMEOUT_SECONDS:
            self._sleep(job.retry_delay)
        self._fenced |= {(stored.plan.group, stored.plan.epoch) for stored in groups}


def _skip_address_blocking(groups: Iterable[str]) -> None:
    """Do nothing, because the kernel blocks the addresses when the lease expires."""


def run(config: NodeConfig) -> None:
    """Print that this process is ready, and keep checking until standard input reports that a guard is back."""
    watchdog = _create_watchdog(config)
    _check(watchdog)
    realtime.apply_realtime_protections()
    print(READY, flush=True)  # noqa: T201
    while not select.select([sys.stdin], [], [], _check(watchdog))[0]:
        pass
    if sys.stdin.readline().strip() != BACK:
        deadline = time.monotonic() + ORPHAN_SECONDS
        with suppress(StateFileCorrupt, FilterError, OSError):
            deadline += max(0.0, watchdog.seconds_until_fence())
        while time.monotonic() < deadline:
            time.sleep(_check(watchdog))


def _check(watchdog: RestartWatchdog) -> float:
    try:
        return watchdog.check()
    except StateFileCorrupt, FilterError, OSError:  # the next guard then gives up everything
        return MAX_INTERVAL_SECONDS


def _create_watchdog(config: NodeConfig) -> RestartWatchdog:
    state_file, address_filter = StateFile(config.run_dir), None
    with suppress(NftUnavailable, NftError, OSError):  # the next guard then gives up everything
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

    fence_budget = config.initial_cluster_timing().fence_budget
    return RestartWatchdog(state_file.load, lease_ends, lock, LinuxMachine(RouteNetlink(), config.name), fence_budget)
