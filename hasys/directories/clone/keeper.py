"""Remove the clone that backups keep when it is useless, or when the replica needs its space.

This runs in the worker, so it works without an agent, and can rescue a write that has already found the disk full.
"""

import os
from collections.abc import Sequence
from concurrent import futures
from contextlib import suppress

from hasys.directories.clone import disk_space, location
from hasys.directories.paths import BACKUP_WORKSPACE

RECLAIM_SECONDS, RECLAIM_STEPS = 4.0, 40
"""How long changes that lack space wait for the removal in total, and how often they are repeated meanwhile."""
SPARE_TICKS = 600
"""How long an Active keeps a clone although a Standby takes the backups. A switchover needs the disk first."""


class CloneKeeper:
    """Watches the clones of one replica. It does nothing while there is none."""

    def __init__(self, roots: Sequence[int]) -> None:
        self._roots = roots
        # The pools of the event loop cannot be waited for, because they start a queued job only while the loop runs.
        self._thread = futures.ThreadPoolExecutor(1, "clones")
        self._job: futures.Future[None] | None = None
        self._is_cloning = False
        self._reclaim: futures.Future[None] | None = None
        self._steps_left = 0
        self._may_exist = self._exists()
        self._spare_ticks = 0

    def set_cloning(self, is_cloning: bool) -> None:
        """Record that a clone process has come or gone."""
        self._is_cloning, self._may_exist, self._spare_ticks = is_cloning, True, 0
        if is_cloning:
            self._reclaim = None

    def tick(self, *, has_backups: bool, is_spare: bool) -> None:
        """Check the clones. ``is_spare`` means that another node is expected to take the backups."""
        if not self._may_exist or (self._job is not None and not self._job.done()):
            return
        self._spare_ticks = self._spare_ticks + 1 if is_spare else 0
        self._may_exist = self._is_cloning or self._exists()
        self._job = self._thread.submit(self._check, has_backups and self._spare_ticks < SPARE_TICKS)

    def reclaim_space(self) -> bool:
        """Remove the clones because a change has found no space, and return whether it should be repeated."""
        if self._reclaim is None and self._may_exist and self._exists():
            self._job = self._reclaim = self._thread.submit(self._remove_all)
            self._steps_left = RECLAIM_STEPS
        if self._reclaim is None or not self._steps_left:
            return False
        is_done = bool(futures.wait((self._reclaim,), RECLAIM_SECONDS / RECLAIM_STEPS).done)
        self._steps_left = 0 if is_done else self._steps_left - 1
        return True

    def _exists(self) -> bool:
        return any(os.access(BACKUP_WORKSPACE, os.F_OK, dir_fd=root) for root in self._roots)

    def _remove_all(self) -> None:
        for root in self._roots:
            location.remove_backup_clone(root, force=True)

    def _check(self, is_wanted: bool) -> None:
        for root in self._roots:
            with suppress(OSError):
                is_complete = os.access(f"{BACKUP_WORKSPACE}/{location.COMPLETE}", os.F_OK, dir_fd=root)
                if disk_space.lacks_space_or_inodes(root):
                    location.remove_backup_clone(root, force=True)
                elif not self._is_cloning and not (is_wanted and is_complete):
                    location.remove_backup_clone(root, force=False)
