"""A simulated disk that also returns errors: a failed sync, or no free space in the middle of a write."""

import errno

from tests.sim.raft_disk import SimulatedDisk


class FailingDisk(SimulatedDisk):
    """A disk with injectable errors.

    ``full_after`` is the number of bytes that still fit, and ``sync_fails`` is the number of upcoming syncs that fail.
    """

    full_after: int | None = None
    sync_fails = 0

    def append(self, name: str, data: bytes) -> None:
        super().append(name, self._truncate_to_fit(data))
        self._raise_if_full()

    def create(self, name: str, data: bytes) -> None:
        super().create(name, self._truncate_to_fit(data))
        self._raise_if_full()

    def sync(self, name: str) -> None:
        """Sync the file, or fail. After a failure the data stays readable but is not durable, and only new files are
        safe.
        """
        if self.sync_fails > 0:
            self.sync_fails -= 1
            raise OSError(errno.EIO, "Input/output error")
        super().sync(name)

    def repair(self) -> None:
        """Clear all injected errors."""
        self.full_after, self.sync_fails = None, 0

    def _truncate_to_fit(self, data: bytes) -> bytes:
        if self.full_after is None:
            return data
        fitting = data[: self.full_after]
        self.full_after -= len(data)
        return fitting

    def _raise_if_full(self) -> None:
        if self.full_after is not None and self.full_after < 0:
            self.full_after = 0
            raise OSError(errno.ENOSPC, "No space left on device")
