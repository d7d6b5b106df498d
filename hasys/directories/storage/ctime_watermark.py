"""The time up to which hasys itself may have changed a replicated directory.

The worker stores the current time in an extended attribute of ``.hasys`` several times a second. A file whose ctime is
later than the stored time was changed by another program. The attribute is not synced: ext4 and XFS commit metadata in
order, so after a power loss the attribute is as recent as the ctimes that survived.
"""

import os
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from struct import Struct
from zlib import crc32

from hasys.directories.storage import incarnation
from hasys.directories.storage.mount_count import MountCount
from hasys.linux import procfs
from hasys.util.waiting import wait_until

SECOND_NS = 10**9
INTERVAL_SECONDS = 0.2
"""The time between two updates of the watermark."""
FINISH_TIMEOUT_SECONDS = 3.0
"""How long an exiting worker waits for its final watermark. A busy disk can delay it by a journal commit."""
_CLOCK_REALTIME_COARSE = 5
"""The clock from which the kernel takes ctimes. It lags behind the exact time by a timer tick or more."""
_COARSE_CLOCK_WAIT_SECONDS = 0.1
_ATTRIBUTE = "trusted.hasys.watermark"
_FORMAT = Struct(">qqI?")
_MOUNT_COUNT = Struct(">HI")
"""An optional suffix, which earlier releases ignore and omit."""


@dataclass(frozen=True, slots=True)
class Watermark:
    """The stored time up to which hasys itself may have changed a replicated directory.

    A file with a later ctime was changed by another program. Times are nanoseconds since the epoch.
    """

    last: int
    """The time of the last update."""
    highest: int
    """The latest time of any update. It is later than ``last`` after the clock was set back."""
    boot: int = 0
    """The :attr:`Boot.id` of the last update, or 0 if it is unknown."""
    final: bool = False
    """Whether hasys changed nothing after this update."""
    mount_count: MountCount | None = None
    """That of the last mount in which hasys accepted the replica's contents, if it is known."""


@dataclass(frozen=True, slots=True)
class Boot:
    """The current boot of this machine. Times are nanoseconds since the epoch."""

    id: int
    start: int
    """When the init process started, according to the clock as it is set now."""
    start_as_stamped: int
    """The same moment according to the clock as it was set then, before any time synchronization."""
    now: int


def current_boot() -> Boot:
    """Describe the current boot. In a container, that is the start of the container."""
    ticks, now = procfs.started_at(1) or 0, time.time_ns()
    start = now - time.clock_gettime_ns(time.CLOCK_BOOTTIME) + ticks * SECOND_NS // os.sysconf("SC_CLK_TCK")
    return Boot(crc32(f"{procfs.boot_id()} {ticks}".encode()) or 1, start, _run_dir_mount_time() or start, now)


def _run_dir_mount_time() -> int:
    """Return the time stamp that ``/run`` got when it was mounted early in this boot, or 0 if there is none."""
    with suppress(OSError):
        if os.path.ismount("/run"):
            run = os.open("/run", os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                return incarnation.birth_time(run, "")
            finally:
                os.close(run)
    return 0


def read(metadata: int) -> Watermark | None:
    """Return the time up to which hasys may have changed a replica (its watermark), or None if it has none.

    The watermark is read from an open ``.hasys`` directory.
    """
    try:
        stored = os.getxattr(metadata, _ATTRIBUTE)
    except OSError:
        return None
    if len(stored) < _FORMAT.size:
        return None
    mark = Watermark(*_FORMAT.unpack_from(stored))
    if len(stored) < _FORMAT.size + _MOUNT_COUNT.size:
        return mark
    return replace(mark, mount_count=MountCount(*_MOUNT_COUNT.unpack_from(stored, _FORMAT.size)))


def write(metadata: int, mark: Watermark) -> None:
    """Store the time up to which hasys may have changed a replica (its watermark).

    Errors are ignored, because a watermark that lags can only cause an unnecessary resync.
    """
    suffix = _MOUNT_COUNT.pack(*mark.mount_count) if mark.mount_count else b""
    with suppress(OSError):
        os.setxattr(metadata, _ATTRIBUTE, _FORMAT.pack(mark.last, mark.highest, mark.boot, mark.final) + suffix)


def advance(metadata: int, boot: int, final: bool = False) -> None:
    """Set the watermark to the current time, so that file changes until now count as made by hasys.

    With ``final``, return only when every further change gets a later ctime.
    """
    earlier, now = read(metadata) or Watermark(0, 0), time.time_ns()
    write(metadata, Watermark(now, max(now, earlier.highest), boot, final, earlier.mount_count))
    if final:
        wait_until(lambda: time.clock_gettime_ns(_CLOCK_REALTIME_COARSE) > now, _COARSE_CLOCK_WAIT_SECONDS, 0.001)


class Heartbeat:
    """Periodically stores the time up to which file changes count as made by hasys (the watermark).

    It uses a thread of its own, so that a frozen file system does not block the worker's loop.
    """

    def __init__(self, directories: Iterable[int]) -> None:
        """Create a stopped heartbeat. ``directories`` are open ``.hasys`` directories."""
        self._directories = tuple(directories)
        self._boot = current_boot().id
        self._stopped = threading.Event()
        self._final = False
        self._thread = threading.Thread(target=self._run, name="watermark", daemon=True)

    def start(self) -> None:
        """Advance the watermarks now, which may block, and from then on at each interval."""
        if not self._stopped.is_set():
            self._advance_watermarks()
            self._thread.start()

    def stop(self) -> None:
        """Leave the watermarks as they are, so that every later change counts as that of another program."""
        self._stopped.set()

    def write_final_watermark(self) -> None:
        """Record that hasys has made its last change. A disk that does not respond keeps its earlier watermark."""
        if self._thread.is_alive() and not self._stopped.is_set():
            self._final = True
            self._stopped.set()
            self._thread.join(FINISH_TIMEOUT_SECONDS)

    def _run(self) -> None:
        while not self._stopped.wait(INTERVAL_SECONDS):
            self._advance_watermarks()
        if self._final:
            self._advance_watermarks(final=True)

    def _advance_watermarks(self, final: bool = False) -> None:
        for directory in self._directories:
            advance(directory, self._boot, final)
