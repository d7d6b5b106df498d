"""List directories in a thread while changes continue, and still get their names at one point of the change stream.

A listing is exact for every name that does not change while it runs. The other names are looked up again at the end.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, field

from hasys.directories.protocol.changes import Change, Created, Linked, ObjectId, Removed, Renamed
from hasys.directories.protocol.environment_interfaces import Callback
from hasys.directories.protocol.storage_interfaces import ObjectStore


def changed_names(change: Change) -> Sequence[tuple[ObjectId, bytes]]:
    """Return the directory and the name of each entry that a change adds, removes or replaces."""
    match change:
        case Created(parent, name) | Linked(_, parent, name) | Removed(parent, name):
            return ((parent, name),)
        case Renamed(parent, name, to, new):
            return (parent, name), (to, new)
    return ()


@dataclass(slots=True)
class NameSnapshot:
    """The names of one directory, and those that have changed since the snapshot was started."""

    names: list[bytes] | None = None
    """The names in ascending order. None until the listing has ended, or if it has failed."""
    changed: set[bytes] = field(default_factory=set)
    is_old: bool = False


class NameSnapshots:
    """The snapshots that one side of a connection has started and not used yet."""

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        self.open: dict[ObjectId, NameSnapshot] = {}

    def start(self, directory: ObjectId, directories_only: bool, on_done: Callback) -> None:
        """Start to list a directory. :meth:`on_change` must get every change from now on."""
        snapshot = self.open[directory] = NameSnapshot()

        def on_listed(names: list[bytes] | None) -> None:
            snapshot.names = names
            if names is None and self.open.get(directory) is snapshot:
                del self.open[directory]
            on_done()

        self._objects.list_ahead(directory, directories_only, on_listed)

    def on_change(self, change: Change) -> None:
        """Note the names that a change affects."""
        for directory, name in changed_names(change):
            if directory in self.open:
                self.open[directory].changed.add(name)

    def take(self, directory: ObjectId, with_absent: bool = False) -> list[bytes]:
        """End a snapshot, and return the current names in descending order. Raises :class:`ApplyError`.

        ``with_absent`` includes every changed name, even if it no longer exists. If no snapshot is ready, the
        directory is listed at once.
        """
        snapshot = self.open.pop(directory, None)
        if snapshot is None or snapshot.names is None:
            return sorted(self._objects.list_names(directory), reverse=True)
        names = snapshot.names
        if changed := snapshot.changed:
            present = changed if with_absent else set(self._objects.existing_names(directory, changed))
            names = update_sorted(names, changed, present)
        return names[::-1]

    def expire(self) -> None:
        """Drop the snapshots that were already complete at the previous call, because nobody has asked for them."""
        self.open = {directory: snapshot for directory, snapshot in self.open.items() if not snapshot.is_old}
        for snapshot in self.open.values():
            snapshot.is_old = snapshot.names is not None


def update_sorted(names: list[bytes], changed: Iterable[bytes], present: Container[bytes]) -> list[bytes]:
    """Return a copy of a sorted list that has each changed name once if it is present, and otherwise not at all."""
    result, position = list[bytes](), 0
    for name in sorted(changed):
        result += names[position : bisect_left(names, name)]
        position = bisect_right(names, name)
        if name in present:
            result.append(name)
    return result + names[position:]
