"""The objects of a resyncing replica whose differences from the primary the write-intent log does not explain."""

from collections.abc import Collection, Sequence
from contextlib import suppress

from hasys.directories.protocol import intent_cache, unlogged_changes, verification_mismatches
from hasys.directories.protocol.changes import ROOT, Change, Linked, ObjectId, Renamed
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.messages import Listing, ListingStep
from hasys.directories.protocol.resync_queue import ALL_EXTENTS
from hasys.directories.protocol.storage_interfaces import ApplyError, ObjectStore


class Suspects:
    """The objects that have a mismatch record, and everything in the directories that were recorded as a whole."""

    def __init__(self, objects: ObjectStore) -> None:
        self.added_empty: Collection[str] = ()
        """The names of the recorded trees in which this replica has only what a primary has sent."""
        self._objects = objects
        self._ids: set[ObjectId] = set()
        self._trees: set[ObjectId] = set()
        self._preserved_trees: set[ObjectId] = set()
        self._has_notice = False
        self._adoptable: set[ObjectId] = set()
        self._moved: set[ObjectId] = set()

    def add(self, records: Sequence[IntentRecord]) -> None:
        """Take note of the records that the primary has sent."""
        trees = [record for record in records if unlogged_changes.is_tree_record(record)]
        self._trees.update(record.id for record in trees)
        self._preserved_trees.update(record.id for record in trees if record.name.decode() not in self.added_empty)
        markers = {*trees, unlogged_changes.NOTICE}
        self._ids |= verification_mismatches.mismatched_ids(record for record in records if record not in markers)
        self._has_notice |= unlogged_changes.NOTICE in records

    def __bool__(self) -> bool:
        return bool(self._ids or self._preserved_trees)

    def includes(self, id: ObjectId, parent: ObjectId = b"") -> bool:
        """Return whether an object is a suspect. It must be located, unless its ``parent`` is given."""
        return id in self._ids or self._is_in(self._preserved_trees, parent or id)

    def _is_in(self, trees: Collection[ObjectId], id: ObjectId) -> bool:
        """Return whether an object may belong to one of the trees. A staged object may have come from one."""
        if not trees:
            return False
        with suppress(ApplyError):
            while id not in trees and (location := self._objects.location(id)) is not None:
                id = location.parent
        return id != ROOT

    def is_compared(self, id: ObjectId, parent: ObjectId) -> bool:
        """Like :meth:`includes`, but also true in a recorded tree in which nothing has to be preserved."""
        return id in self._ids or self._is_in(self._trees, parent)

    def prepare_adoptions(self, listing: Listing) -> tuple[IntentRecord, ...]:
        """Return the records that must be logged, and resynced later, so that local objects may adopt listed IDs.

        Only the attributes of such an object are known to match, so it becomes a suspect.
        """
        directory = listing.directory
        if not self._has_notice or listing.step != ListingStep.CLEAR or self._is_in(self._preserved_trees, directory):
            return ()
        # An ID that is already a suspect may still be in use here, for example by another hard link.
        ids = {name: id for name, id, digest in listing.entries if digest and id not in self._ids}
        try:
            names = self._objects.foreign_names(directory, ids)
            parents = intent_cache.build_record(self._objects, directory).ancestors
        except ApplyError:  # The listing fails in the same way.
            return ()
        ancestors = () if directory == ROOT else (*parents, directory)
        records = tuple(unlogged_changes.object_record(ids[name], ancestors, name) for name in sorted(names))
        self.add(records)
        self._adoptable.update(record.id for record in records)
        return records

    def may_adopt(self, id: ObjectId, directory: ObjectId) -> bool:
        """Return whether an object that adopts this ID will be compared. A full resync has no notice."""
        return not self._has_notice or id in self._adoptable or self._is_in(self._preserved_trees, directory)

    def take_moved(self, change: Change) -> tuple[IntentRecord, ...]:
        """Return the records for the objects of a recorded tree to which a change first gives another name.

        That name may be in a part of the tree that has already been compared.
        """
        if not isinstance(change, Renamed | Linked) or not self._is_in(self._trees, change.parent):
            return ()
        ids = {change.id, change.replaced} if isinstance(change, Renamed) and change.exchange else {change.id}
        ids -= self._moved
        self._moved |= ids
        return tuple(IntentRecord(id, extent_count=ALL_EXTENTS) for id in sorted(ids))
