"""Find the files that other programs changed while hasys did not protect a replica.

Every write, creation, deletion, rename and change of attributes sets the ctime of the file or of its directory, and no
program can choose a ctime. The inspection compares each ctime with the watermark; it reads no file contents.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from stat import S_ISDIR

from hasys.directories.fs.tree import RESERVED_NAMES
from hasys.directories.storage.ctime_watermark import SECOND_NS, Boot, Watermark
from hasys.model.coded_messages import msg
from hasys.model.directory_exclusions import Excluded, Exclusion, child_exclusion, parse_exclusions

HEARTBEAT_LAG_NS = SECOND_NS // 2
"""How long after the last watermark a worker that was killed may have written."""
IDLE_LAG_NS = SECOND_NS
"""The same lag for an idle replica, with a margin. hasys changes such a replica only to give an ID to a file."""
COMMIT_LAG_NS = 35 * SECOND_NS
"""The same lag on a file system such as Btrfs, where fsync can make a file durable ahead of the watermark."""
MAX_LAG_NS = 60 * SECOND_NS
"""A ctime this far beyond the watermark is not the work of hasys in any case."""
_MAX_PATH_BYTES = 500
"""The length at which a path is cut off in a message."""
_OPEN_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


@dataclass(frozen=True, slots=True)
class Cutoff:
    """Separates the ctimes that hasys caused from those that another program caused."""

    possible: int
    """A later ctime may be the work of another program."""
    certain: int
    """A later ctime is the work of another program."""
    repeated: tuple[tuple[int, int], ...] = ()
    """Periods that the clock may have shown twice, once while hasys was running and once while it was not."""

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

    @property
    def relevance_sort_key(self) -> tuple[bool, bool]:
        """The sort key for relevance. The name of a file tells a user more than that of its directory."""
        return self.certain, self.is_file

    def __str__(self) -> str:
        return (
            msg("directory_replica.changed_offline", "{path} changed while hasys did not protect it", path=self.path)
            if self.certain
            else msg(
                "directory_replica.maybe_changed_offline",
                "{path} may have changed while hasys did not protect it",
                path=self.path,
            )
        )


def inspect(path: str, root: int, exclude: Collection[str], cutoff: Cutoff) -> Finding | None:
    """Scan a replicated directory for changes by other programs, and return the most relevant one, if any.

    The directory is at ``path``, and is open as ``root``. Raises ``OSError``.
    """
    best = None
    for parents, name, status in _walk_replicated_entries(root, exclude):
        if cutoff.may_be_external_change(status.st_ctime_ns):
            rank = status.st_ctime_ns > cutoff.certain, not S_ISDIR(status.st_mode)
            if best is None or rank > best.relevance_sort_key:
                full_path = b"/".join(filter(None, (os.fsencode(path), *parents, name)))
                best = Finding(full_path[:_MAX_PATH_BYTES].decode(errors="replace"), *rank)
            if all(rank):
                break
    return best


def _walk_replicated_entries(
    root: int, exclude: Collection[str]
) -> Iterator[tuple[list[bytes], bytes, os.stat_result]]:
    """Yield the parent directories, the name and the status of everything that is replicated, the root first.

    The walk uses descriptors and no recursion, because a tree can be deeper than any path or stack allows.
    """
    parents: list[bytes] = []
    yield parents, b"", os.fstat(root)
    stack: list[tuple[int, Exclusion, list[tuple[bytes, Exclusion]]]] = [
        (os.open(".", _OPEN_FLAGS, dir_fd=root), parse_exclusions(exclude), [])
    ]
    try:
        while stack:
            directory, exclusion, subdirectories = stack[-1]
            with os.scandir(directory) as entries:
                for entry in entries:
                    name = os.fsencode(entry.name)
                    child = child_exclusion(exclusion, name, entry.is_dir(follow_symlinks=False))
                    if isinstance(child, Excluded) or (not parents and name in RESERVED_NAMES):
                        continue
                    status = entry.stat(follow_symlinks=False)
                    if S_ISDIR(status.st_mode):
                        subdirectories.append((name, child))
                    yield parents, name, status
            while stack and not stack[-1][2]:
                os.close(stack.pop()[0])
                del parents[-1:]
            if stack:
                name, exclusion = stack[-1][2].pop()
                parents.append(name)
                stack.append((os.open(name, _OPEN_FLAGS, dir_fd=stack[-1][0]), exclusion, []))
    finally:
        for directory, _, _ in stack:
            os.close(directory)
