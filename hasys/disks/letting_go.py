"""The ladder: unmount everywhere, kill who uses it, and at last make the file system stop writing.

Blocks, so it runs in a process of its own: a fork of the guard, or a program that the agent starts.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Protocol

RETRY_DELAYS_SECONDS = (0.005, 0.01, 0.02, 0.05, 0.1, 0.25)
"""Seconds between two rounds; the last one repeats."""
SHUTDOWN_AFTER_SECONDS = 2.0
"""Seconds of a fence after which a file system that does not go is shut down in the kernel."""


class DiskOperations(Protocol):
    """What the ladder asks of the machine, for one disk. Each call may wait for a disk that hangs."""

    def is_in_use(self) -> bool: ...

    def unmount(self) -> None:
        """What can go, in every mount namespace."""
        ...

    def kill_holders(self) -> None:
        """The processes that are in the way."""
        ...

    def find_holders(self) -> str:
        """Who uses it, in words for people."""
        ...

    def shut_down(self) -> bool:
        """Make the file system write back and then write nothing more; False: it cannot, or may be written past it."""
        ...


class ReleaseResult(Enum):
    """How a disk was let go of."""

    FREE = "free"
    """Nothing uses it."""
    SHUT_DOWN = "stopped"
    """It is still mounted, and nothing of it reaches the disk any more."""
    IN_USE = "in use"


@dataclass(frozen=True, slots=True)
class ReleasePolicy:
    """How far the ladder may go."""

    kill: bool
    timeout: float | None
    """Seconds after which it ends unfinished; None: never."""
    shut_down_after: float | None = None
    """Seconds; None: an orderly stop never does that."""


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
    """Go on until the kernel has let go, or as far as ``policy`` says; then also who is in the way. ``report``: each time
    that it is known anew."""
    started, rounds = clock(), 0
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
            disk.unmount()  # its last user may have gone while it wrote back
            return (ReleaseResult.SHUT_DOWN, blocker) if disk.is_in_use() else (ReleaseResult.FREE, "")
        if policy.timeout is not None and elapsed >= policy.timeout:
            return ReleaseResult.IN_USE, blocker
        sleep(RETRY_DELAYS_SECONDS[min(rounds, len(RETRY_DELAYS_SECONDS) - 1)])
        rounds += 1
