"""Release a disk in escalating steps: unmount it everywhere, kill its holders, and shut the file system down.

These steps block, so they run in a separate process: either a fork of the guard or a program that the agent starts.
"""

import time
from collections.abc import Callable
from enum import Enum
from typing import Protocol

from hasys.model.value_class import value_class

RETRY_DELAYS_SECONDS = (0.005, 0.01, 0.02, 0.05, 0.1, 0.25)
"""The delays between successive rounds. The last one repeats."""
SHUTDOWN_AFTER_SECONDS = 2.0
"""The time into a fence after which a file system that cannot be unmounted is shut down in the kernel."""


class DiskOperations(Protocol):
    """The operations that releasing one disk needs. Each call can block on a hung disk."""

    def is_in_use(self) -> bool: ...

    def lift_hold(self) -> None:
        """If the disk has a hold, under which an unmount could wait forever, kill its users and then lift that."""
        ...

    def unmount(self) -> None:
        """Unmount everything that can be unmounted, in every mount namespace."""
        ...

    def kill_holders(self) -> None:
        """Kill the processes that block the release."""
        ...

    def find_holders(self) -> str:
        """Find the holders of the disk, and return a description for users."""
        ...

    def shut_down(self) -> bool:
        """Flush the file system and stop all further writes.

        Return False if that is not possible, or if writes could bypass the file system.
        """
        ...


class ReleaseResult(Enum):
    """The outcome of an attempt to release a disk."""

    FREE = "free"
    """Nothing uses the disk."""
    SHUT_DOWN = "stopped"
    """The file system is still mounted, but none of its writes reach the disk any more."""
    IN_USE = "in use"


@value_class
class ReleasePolicy:
    """How forcefully a disk may be unmounted: whether to kill its users or shut its file system down."""

    kill: bool
    timeout: float | None
    """The seconds after which the release gives up, or None to keep trying."""
    shut_down_after: float | None = None
    """The seconds after which the file system is shut down. A graceful stop uses None and never does that."""


UNMOUNT_ONLY = ReleasePolicy(kill=False, timeout=0.0)
KILL = ReleasePolicy(kill=True, timeout=2.0)
FENCE = ReleasePolicy(kill=True, timeout=None, shut_down_after=SHUTDOWN_AFTER_SECONDS)


def release(
    disk: DiskOperations,
    policy: ReleasePolicy,
    report: Callable[[str], None] = lambda _: None,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> tuple[ReleaseResult, str]:
    """Unmount the disk with increasing force until the kernel has released it or ``policy`` allows nothing more.

    Return the outcome and a description of the remaining holders. ``report`` receives that description after each
    search.
    """
    started, rounds = clock(), 0
    if policy.kill:
        disk.lift_hold()
    while True:
        disk.unmount()
        if not disk.is_in_use():
            return ReleaseResult.FREE, ""
        blocker = disk.find_holders()
        report(blocker)
        if policy.kill:
            disk.kill_holders()
        elapsed = clock() - started
        if policy.shut_down_after is not None and elapsed >= policy.shut_down_after and disk.shut_down():
            disk.unmount()  # the last holder may have exited during the flush
            return (ReleaseResult.SHUT_DOWN, blocker) if disk.is_in_use() else (ReleaseResult.FREE, "")
        if policy.timeout is not None and elapsed >= policy.timeout:
            return ReleaseResult.IN_USE, blocker
        sleep(RETRY_DELAYS_SECONDS[min(rounds, len(RETRY_DELAYS_SECONDS) - 1)])
        rounds += 1
