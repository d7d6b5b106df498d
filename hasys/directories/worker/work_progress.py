"""Decide whether long work on a replica, for which a stop or a promotion may be waiting, makes progress."""

from collections.abc import Callable

from hasys.directories.protocol.pending_writes import MAX_BUSY_DISK_WAIT_SECONDS


class WorkProgress:
    """Counts the samples in which an inspection, a batch or a checkpoint has advanced."""

    def __init__(self, has_disk_advanced: Callable[[float], bool]) -> None:
        self.count = 0
        self._has_disk_advanced = has_disk_advanced
        self._steps: int | None = None
        self._last_step_at = 0.0

    def sample(self, now: float, steps: int | None) -> bool:
        """Return whether the work has advanced. ``steps`` changes with each of its steps, and is None without work.

        A sync is a single step, so a busy disk counts too. That is limited, because other programs may keep it busy.
        """
        has_stepped, self._steps = steps != self._steps, steps
        if steps is None:
            return False
        if has_stepped:
            self._last_step_at = now
        is_disk_working = self._has_disk_advanced(now) and now - self._last_step_at < MAX_BUSY_DISK_WAIT_SECONDS
        self.count += has_stepped or is_disk_working
        return has_stepped or is_disk_working
