"""Decide which files other programs changed while hasys did not protect a replica.

Every write, creation, deletion, rename and change of attributes sets the ctime of the file or of its directory, and no
program can choose a ctime. The inspection compares each ctime with the watermark; it reads no file contents.
"""

import sys
from dataclasses import dataclass

from hasys.directories.storage.ctime_watermark import SECOND_NS, Boot, Watermark
from hasys.model.coded_messages import msg

HEARTBEAT_LAG_NS = SECOND_NS // 2
"""How long after the last watermark a worker that was killed may have written."""
IDLE_LAG_NS = SECOND_NS
"""The same lag for an idle replica, with a margin. hasys changes such a replica only to give an ID to a file."""
COMMIT_LAG_NS = 35 * SECOND_NS
"""The same lag on a file system such as Btrfs, where fsync can make a file durable ahead of the watermark."""
MAX_LAG_NS = 60 * SECOND_NS
"""A ctime this far beyond the watermark is not the work of hasys in any case."""


@dataclass(frozen=True, slots=True)
class Cutoff:
    """Separates the ctimes that hasys caused from those that another program caused."""

    possible: int
    """A later ctime may be the work of another program."""
    certain: int
    """A later ctime is the work of another program."""
    repeated: tuple[tuple[int, int], ...] = ()
    """Periods that the clock may have shown twice, once while hasys was running and once while it was not."""

    @property
    def periods(self) -> tuple[tuple[int, int], ...]:
        """The first and the last ctime of each period in which another program may have made changes."""
        return (self.possible + 1, sys.maxsize), *self.repeated

    def may_be_external_change(self, ctime: int) -> bool:
        """Return whether another program may have caused this ctime."""
        return ctime > self.possible or any(first <= ctime <= last for first, last in self.repeated)


def compute_ctime_cutoff(mark: Watermark, boot: Boot, *, idle: bool, ordered: bool) -> Cutoff:
    """Compute which ctimes in one replicated directory indicate a change by a program other than hasys.

    ``idle`` means that the write-intent log shows no change since the last checkpoint. ``ordered`` means that the file
    system commits metadata in the order of the changes.
    """
    if mark.final:
        possible, certain = 0, 0
    elif idle:
        possible, certain = 0, IDLE_LAG_NS if ordered else MAX_LAG_NS
    else:
        possible, certain = HEARTBEAT_LAG_NS if ordered else COMMIT_LAG_NS, MAX_LAG_NS
    possible, certain = mark.highest + possible, mark.highest + certain
    if boot.start > mark.highest:  # No worker has run since this boot, so its changes are all foreign.
        possible, certain = min(possible, boot.start), min(certain, boot.start)
    repeated = []
    if mark.highest > mark.last + HEARTBEAT_LAG_NS:
        repeated.append((mark.last + HEARTBEAT_LAG_NS, boot.now))
    if mark.boot not in (0, boot.id) or boot.now < mark.last:
        uptime = boot.now - boot.start
        repeated += [(boot.start, boot.now), (boot.start_as_stamped, boot.start_as_stamped + uptime)]
    return Cutoff(possible, certain, tuple(period for period in repeated if period[0] <= possible))


@dataclass(frozen=True, slots=True)
class Finding:
    """A file or directory that another program may have changed."""

    path: str
    certain: bool
    """Whether the change is certainly not the work of hasys."""
    is_file: bool
    is_mount: bool = False
    """Whether the only evidence is that the disk of this replicated directory was mounted without hasys."""

    @property
    def relevance_sort_key(self) -> tuple[bool, bool]:
        """The sort key for relevance. The name of a file tells a user more than that of its directory."""
        return self.certain, self.is_file

    def __str__(self) -> str:
        if self.is_mount:
            return msg(
                "directory_replica.mounted_offline",
                t"the disk of {self.path} was mounted or checked without hasys, so any file may have changed",
            )
        return (
            msg("directory_replica.changed_offline", t"{self.path} changed while hasys did not protect it")
            if self.certain
            else msg(
                "directory_replica.maybe_changed_offline",
                t"{self.path} may have changed while hasys did not protect it",
            )
        )
