"""Record the changes that a worker makes to its replica, for as long as a clone process needs them."""

from collections.abc import Iterator, Mapping

from hasys.directories.clone.change_set import NO_TAIL, ChangeSet, Key, make_key
from hasys.directories.fs.tree import FILE, Tree
from hasys.directories.protocol.changes import (
    Allocated,
    AttributesChanged,
    Change,
    Created,
    Linked,
    ObjectId,
    Removed,
    Renamed,
    Written,
    XattrChanged,
)
from hasys.directories.protocol.dirty_set import FALLOC_FL_KEEP_SIZE

MAX_ENTRIES = 50_000
"""The size of a change set in the worker. A clone process takes it several times a second."""


class ChangeRecorder:
    """Implements :class:`hasys.directories.fs.tree.TreeWatcher`. Each reader has change sets of its own."""

    def __init__(self, trees: Mapping[str, Tree]) -> None:
        """``trees`` has the tree of each replicated directory, by path."""
        self._trees = trees
        self._readers: dict[object, dict[str, ChangeSet]] = {}

    def take(self, reader: object) -> dict[str, ChangeSet]:
        """Return the changes since the reader's previous call, by path. Those of its first call are incomplete."""
        taken = self._readers.get(reader) or {path: ChangeSet(0, is_complete=False) for path in self._trees}
        self._readers[reader] = {path: ChangeSet(MAX_ENTRIES) for path in self._trees}
        return taken

    def remove_reader(self, reader: object) -> None:
        self._readers.pop(reader, None)

    def on_change(self, change: Change) -> None:
        match change:
            case Written(id, offset, data):
                self.record_write(id, offset, len(data))
            case Allocated(id, mode, offset, length):
                self.record_write(id, offset, length if mode & ~FALLOC_FL_KEEP_SIZE else 0)
            case AttributesChanged(id, attributes):
                self.record_object(id, NO_TAIL if attributes.size is None else attributes.size)
            case XattrChanged(id):
                self.record_object(id)
            case Created(parent, name, id):
                self.record_name(parent, name)
                self.record_object(id, 0)
            case Linked(_, parent, name) | Removed(parent, name):
                self.record_name(parent, name)
            case Renamed(parent, name, to, new):
                self.record_name(parent, name)
                self.record_name(to, new)

    def record_write(self, id: ObjectId, offset: int, size: int) -> None:
        for changes, key in self._find_sets(id):
            changes.add_range(key, offset, size)

    def record_object(self, id: ObjectId, tail: int = NO_TAIL) -> None:
        for changes, key in self._find_sets(id):
            changes.add_object(key, tail)

    def record_name(self, directory: ObjectId, name: bytes) -> None:
        for changes, key in self._find_sets(directory):
            changes.add_name(key, name)

    def record_new_file(self, directory: ObjectId, inode: int) -> None:
        for changes, _ in self._find_sets(directory):
            changes.add_object(make_key(inode, FILE), 0)

    def _find_sets(self, id: ObjectId) -> Iterator[tuple[ChangeSet, Key]]:
        for path, tree in self._trees.items():
            if (node := tree.ids.get(id)) is not None and node.name is not None:
                for sets in self._readers.values():
                    sets[path].enforce_limit()
                    yield sets[path], make_key(node.inode, node.kind)
