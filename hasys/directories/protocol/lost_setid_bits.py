"""The setuid and setgid bits that this replica has and the primary lacks.

Releases up to 0.4.0 dropped these bits from some files that they resynced, and such a replica may be the primary now.
An administrator may also have removed them on purpose, and the write-intent log cannot tell the two apart. A resync
therefore never gives the primary a bit back. It preserves the file that has the bit, and the administrator decides.
"""

from dataclasses import replace
from stat import S_IMODE, S_ISGID, S_ISREG, S_ISUID

from hasys.directories.protocol.object_diff import comparable_attributes
from hasys.directories.protocol.storage_interfaces import ObjectState
from hasys.directories.protocol.verification import MAX_NAMED_PATHS
from hasys.directories.protocol.verification_report import format_path
from hasys.model.coded_messages import msg

_BITS = S_ISUID | S_ISGID


def may_be_lost(current: ObjectState, wanted: ObjectState, *, is_suspect: bool) -> bool:
    """Return whether a file is about to lose a bit, and no other logged change of its attributes explains that."""
    if not S_ISREG(current.mode) or not current.mode & ~wanted.mode & _BITS:
        return False
    ours, theirs = (replace(comparable_attributes(state), mode=state.mode & ~_BITS) for state in (current, wanted))
    return is_suspect or ours == theirs


class LostBits:
    """The preserved files that have not been reported yet."""

    def __init__(self) -> None:
        self._count = 0
        self._examples: list[str] = []

    def add(self, path: bytes, mode: int) -> None:
        """Record a file, by its path below the virtual root and the mode that it had."""
        self._count += 1
        if len(self._examples) < MAX_NAMED_PATHS:
            self._examples.append(f"{S_IMODE(mode):o} {format_path(path.partition(b'/')[2])}")

    def take_report(self) -> str:
        """Return what to add to the report of a backup, or an empty string, and forget the files."""
        count, examples, self._count, self._examples = self._count, self._examples, 0, []
        if not count:
            return ""
        return msg(
            "directory_replica.setid_bits_differed",
            "; on the Active, the setuid or setgid bit is missing from {count} of them ({names}). Unless somebody "
            "removed it on purpose, hasys 0.4.0 or earlier has lost it: set these modes on the Active with chmod",
            count=count,
            names=", ".join(examples),
        )
