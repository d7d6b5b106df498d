"""The order of the steps of a restore in place. Any node that starts the group can continue it.

At every moment, the files of a replica are all old, all restored, or covered by an unfinished marker.

See docs/development/architecture/backups.md.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Protocol
from zlib import crc32

from hasys.model.coded_messages import msg
from hasys.model.data_restore import ABANDONED, ACCEPTED, BEGUN, CHANGING, DONE, INSTALLING, Marker, Source
from hasys.model.errors import HasysError, Refused


class Steps(Protocol):
    """The work of one node. Each step is durable when it returns, can be repeated, and raises ``HasysError``."""

    async def write_marker(self, path: str, marker: Marker | None) -> None: ...

    async def enter(self, marker: Marker) -> None:
        """Take note of a phase that all directories have recorded."""

    async def obtain(self, marker: Marker) -> Sequence[str]:
        """Make sure that this node has all the data to restore, and return the directories that it covers."""

    async def keep_previous(self, marker: Marker) -> Source: ...

    async def replace_files(self, *, is_repeated: bool) -> None:
        """Replace the files and the software. In a repetition, even a file that looks finished may not be durable."""

    async def wait_for_database(self, marker: Marker) -> None: ...

    async def abandon(self, marker: Marker, error: HasysError) -> None:
        """Prepare the start of the service on its unchanged data."""


class ForeignMarker(Refused):
    """Another group has left a restore unfinished. Someone may have repaired and used the files since."""


def choose_marker(found: Sequence[Marker | None], armed: Marker | None, owner: str = "") -> Marker | None:
    """Return the restore to carry out, given the markers of the directories and a new request."""
    newest = max(filter(None, found), key=lambda marker: marker.sequence, default=None)
    if newest is None:
        return armed
    if armed is not None and armed.phase == ACCEPTED:
        return replace(armed, sequence=newest.sequence)
    is_own = newest.owner in ("", owner)
    changed = () if newest.phase in (DONE, ABANDONED) else newest.changed
    if armed is not None and (armed.id != newest.id or newest.phase == ABANDONED):
        if is_own and newest.is_unfinished:  # An undo must not return to the mixed files.
            armed = replace(armed, phase=CHANGING, previous=newest.previous, can_undo=newest.can_undo)
        return replace(armed, sequence=newest.sequence, changed=changed)
    if changed and not is_own:
        raise ForeignMarker
    return newest if is_own else replace(newest, phase=ABANDONED)


async def _obtain(marker: Marker, paths: Sequence[str], steps: Steps) -> Marker:
    """Get the data, and note the directories that it replaces. They must include those that are already mixed."""
    covered = await steps.obtain(marker)
    for path in paths:
        if crc32(path.encode()) in marker.changed and path not in covered:
            raise Refused(msg("data_restore.still_mixed", t"this backup lacks {path}, which is partly restored"))
    return replace(marker, changed=tuple(crc32(path.encode()) for path in covered))


async def carry_out(marker: Marker, paths: Sequence[str], steps: Steps) -> None:
    """Bring a restore to its end. The service may start only if this returns."""

    async def advance(marker: Marker, phase: str) -> Marker:
        marker = replace(marker, phase=phase, sequence=marker.sequence + 1)
        for path in paths:
            await steps.write_marker(path, marker)
        await steps.enter(marker)
        return marker

    marker, is_repeated = await advance(marker, marker.phase), marker.is_unfinished
    if marker.phase == BEGUN:
        try:
            obtained = await _obtain(marker, paths, steps)
            previous = marker.previous if marker.previous.time else await steps.keep_previous(marker)
        except HasysError as error:
            if marker.changed:
                raise
            await steps.abandon(marker, error)
            marker = await advance(marker, ABANDONED)
        else:
            marker = await advance(replace(obtained, previous=previous), CHANGING)
    if marker.is_unfinished and marker.phase != INSTALLING:
        if is_repeated:
            marker = await advance(await _obtain(marker, paths, steps), CHANGING)
        await steps.replace_files(is_repeated=is_repeated)
        marker = await advance(marker, INSTALLING if marker.database else DONE)
    if marker.phase == INSTALLING:
        await steps.wait_for_database(marker)
        await advance(marker, DONE)
    # If a power loss undoes a removal after the service has started, the marker that returns causes no more work.
    for path in paths:
        await steps.write_marker(path, None)
