"""The order of the steps of a restore in place. Any node that starts the group can continue it. See decision 0095.

At every moment, the files of a replica are all old, all restored, or covered by an unfinished marker.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Protocol

from hasys.model.data_restore import ABANDONED, BEGUN, CHANGING, DONE, INSTALLING, Marker, Source
from hasys.model.errors import HasysError


class Steps(Protocol):
    """The work of one node. Each step is durable when it returns, can be repeated, and raises ``HasysError``."""

    async def write_marker(self, path: str, marker: Marker | None) -> None: ...

    async def enter(self, marker: Marker) -> None:
        """Take note of a phase that all directories have recorded."""

    async def obtain(self, marker: Marker) -> None:
        """Make sure that this node has all the data to restore."""

    async def keep_previous(self, marker: Marker) -> Source: ...

    async def replace_files(self, *, is_repeated: bool) -> None:
        """Replace the files. In a repetition, even a file that looks finished may not be durable."""

    async def wait_for_database(self, marker: Marker) -> None: ...

    async def abandon(self, marker: Marker, error: HasysError) -> None:
        """Prepare the start of the service on its unchanged data."""


def choose_marker(found: Sequence[Marker | None], armed: Marker | None) -> Marker | None:
    """Return the restore to carry out, given the markers of the directories and a new request."""
    newest = max(filter(None, found), key=lambda marker: marker.sequence, default=None)
    if newest is None or armed is None or armed.id == newest.id:
        return newest or armed
    if newest.is_unfinished:  # An undo must not return to the mixed files.
        return replace(armed, sequence=newest.sequence, phase=CHANGING, previous=newest.previous)
    return replace(armed, sequence=newest.sequence)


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
            await steps.obtain(marker)
            previous = marker.previous if marker.previous.time else await steps.keep_previous(marker)
        except HasysError as error:
            await steps.abandon(marker, error)
            marker = await advance(marker, ABANDONED)
        else:
            marker = await advance(replace(marker, previous=previous), CHANGING)
    if marker.is_unfinished and marker.phase != INSTALLING:
        if is_repeated:
            await steps.obtain(marker)
        await steps.replace_files(is_repeated=is_repeated)
        marker = await advance(marker, INSTALLING if marker.database else DONE)
    if marker.phase == INSTALLING:
        await steps.wait_for_database(marker)
        await advance(marker, DONE)
    # If a power loss undoes a removal after the service has started, the marker that returns causes no more work.
    for path in paths:
        await steps.write_marker(path, None)
