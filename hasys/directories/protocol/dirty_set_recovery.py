"""Rebuild the dirty set of an asynchronous replica from the write-intent log.

A primary needs this if it started after the replica's last batch, and so has not tracked the changes since. The log
names directories and extents. Every object that is newer than the common checkpoint is below a logged directory.
"""

from collections.abc import Iterable, Iterator
from stat import S_ISDIR, S_ISREG

from hasys.directories.protocol.changes import ROOT, Attributes, AttributesChanged, Change, Linked, ObjectId, Renamed
from hasys.directories.protocol.dirty_set import DirtySet
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord
from hasys.directories.protocol.intent_cache import build_record
from hasys.directories.protocol.resync_queue import ALL_EXTENTS, ResyncPlan, extent_ranges
from hasys.directories.protocol.storage_interfaces import AccessError, ApplyError, DirEntry, ObjectStore

ITEMS_PER_STEP = 64
"""The number of directory entries that one step processes."""


class DirtySetRecovery:
    """Rebuilds the set of changes that an asynchronous replica lacks from the write-intent log.

    It marks everything that the log names as dirty, in small steps, while the application continues.
    """

    def __init__(
        self, objects: ObjectStore, dirty: DirtySet, common: Checkpoint, records: Iterable[IntentRecord]
    ) -> None:
        self._objects = objects
        self._dirty = dirty
        self._common = common
        self._plan = ResyncPlan(records)
        self._seen: set[ObjectId] = set()
        self._stack: list[tuple[ObjectId, bool]] = []
        """The directories still to scan, each with whether all its contents are new."""
        self._unsearched: list[ObjectId] = []
        """The located directories that a search of the whole tree still has to visit."""
        self._searched: set[ObjectId] = set()
        self._steps = self._run()

    def step(self) -> int | None:
        """Do a small amount of work. Return None when the recovery is complete."""
        return next(self._steps, None)

    def on_change(self, change: Change) -> None:
        """Make sure that a concurrent change does not move an unvisited object into a part that is already done."""
        if type(change) is Renamed:
            self._visit_moved_object(change.id, change.to, change.new)
            if change.exchange:
                self._visit_moved_object(change.replaced, change.parent, change.name)
        elif type(change) is Linked and (location := self._objects.location(change.id)) is not None:
            # An unlink may follow. The file keeps its location, because the other replicas lack the new name so far.
            self._visit_moved_object(change.id, location.parent, location.name)

    def _visit_moved_object(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        entry = self._objects.entry(parent, name)
        if entry is None or entry.id != id:
            return
        # A subtree record covers at least one whole replicated directory, which no object can leave.
        path, work = (ROOT, *build_record(self._objects, parent).ancestors, parent), self._plan.work
        self._mark_entry_if_new_or_logged(parent, entry, any(work[item].recursive for item in path if item in work))
        if self._searched and S_ISDIR(entry.mode) and id not in self._searched:
            self._objects.locate(id, parent, name)
            self._unsearched.append(id)

    def _run(self) -> Iterator[int]:
        yield from self._scan_directory(ROOT, is_new=False)
        while self._stack:
            yield from self._scan_directory(*self._stack.pop())
        not_found = {id for id, work in self._plan.work.items() if work.hard_linked and id not in self._seen}
        if not_found:  # a hard-linked file may be in a directory that no record names
            yield from self._search_tree(not_found)

    def _scan_directory(self, directory: ObjectId, is_new: bool) -> Iterator[int]:
        work = self._plan.work.get(directory)
        is_new |= work is not None and work.recursive
        all_names = is_new or work is not None
        self._seen.add(directory)
        try:
            if all_names:
                self._dirty.fully_listed.add(directory)
                self._dirty.names.setdefault(directory, {})
                self._dirty.keep_addressable_by_id(directory)
                if directory != ROOT:
                    self._dirty.mark_attributes_dirty(directory)  # its modification time has changed with its entries
                names = list(self._objects.list_names(directory))
            else:
                names = list(self._plan.names_to_visit(self._objects, directory))
            for start in range(0, len(names), ITEMS_PER_STEP):
                for entry in self._objects.entries(directory, names[start : start + ITEMS_PER_STEP]):
                    if all_names:
                        self._dirty.mark_name_dirty(directory, entry.name)
                    self._mark_entry_if_new_or_logged(directory, entry, is_new)
                yield 1
        except AccessError:
            raise
        except ApplyError:  # removed in the meantime
            return

    def _mark_entry_if_new_or_logged(self, parent: ObjectId, entry: DirEntry, is_new: bool) -> None:
        """Mark an entry if it is new or logged, and queue a directory that may contain such entries."""
        id, work = entry.id, self._plan.work.get(entry.id)
        is_new |= id > self._common.max_id
        if id in self._seen or not (is_new or work is not None or id in self._plan.children):
            return
        self._objects.locate(id, parent, entry.name)
        self._dirty.pin(id, parent, entry.name)
        if S_ISDIR(entry.mode):
            self._stack.append((id, is_new))
        else:
            self._seen.add(id)
            file = self._dirty.mark_attributes_dirty(id)
            if S_ISREG(entry.mode):
                size = self._objects.get_state(id).attributes.size or 0
                # it may have been longer at some point
                file.layout_changes.append(AttributesChanged(id, Attributes(size=size)))
                extents = [(0, ALL_EXTENTS)] if is_new or work is None else work.extents
                for start, end in extent_ranges(extents, size):
                    self._dirty.mark_range_dirty(id, start, end)
        self._objects.forget(id)

    def _search_tree(self, not_found: set[ObjectId]) -> Iterator[int]:
        """Search the whole tree for these objects."""
        stack, seen = self._unsearched, self._searched
        stack.append(ROOT)
        while stack and not_found:
            directory = stack.pop()
            seen.add(directory)
            try:
                entries = self._objects.entries(directory)
                for entry in entries:
                    if entry.id in not_found:
                        not_found.discard(entry.id)
                        self._mark_entry_if_new_or_logged(directory, entry, is_new=False)
                    elif S_ISDIR(entry.mode) and entry.id not in seen:
                        self._objects.locate(entry.id, directory, entry.name)
                        stack.append(entry.id)
            except AccessError:
                raise
            except ApplyError:
                pass
            if directory != ROOT:
                self._objects.forget(directory)
            yield 1
        for id in stack:
            if id != ROOT:
                self._objects.forget(id)
