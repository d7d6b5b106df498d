"""The receiving side of a resync.

During a resync, the replica is inconsistent: it holds a mix of its own state and the primary's. An object whose name
belongs to another object is moved to the staging directory, and is restored from there when its own location is listed.

A resync deletes or overwrites an object only if the write-intent log explains the difference, because the primary has
then superseded that version or never acknowledged it. Every other version is preserved for the administrator:

* all of them, if the replica has diverged from the primary or shares no checkpoint with it;
* mismatched files, and the entries of mismatched directories (see
  :mod:`hasys.directories.protocol.suspects`), and displaced directories, which may contain such files;
* objects that this node created in write-back mode and that the primary may never have received;
* objects without an ID, because replication did not create them;
* objects that are or contain excluded files, because no other node has those;
* files that would lose a setuid or setgid bit (see :mod:`hasys.directories.protocol.lost_setid_bits`).

A preserved file is never written to. It is moved to the staging directory, and the primary sends its own version as a
new file.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from itertools import islice
from stat import S_ISDIR, S_ISREG

from hasys.directories.protocol import lost_setid_bits, object_diff
from hasys.directories.protocol.acl_aliases import with_aliases, without_aliases
from hasys.directories.protocol.changes import (
    ROOT,
    STAGING,
    Allocated,
    Attributes,
    AttributesChanged,
    Change,
    Created,
    Linked,
    ObjectId,
    Removed,
    Renamed,
    Written,
)
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.intent_cache import ancestor_locations
from hasys.directories.protocol.messages import Listing, ListingReply, ListingStep, PutObject
from hasys.directories.protocol.object_ids import is_generated_after, preexisting_id
from hasys.directories.protocol.resync_queue import BACKED_UP_REASON
from hasys.directories.protocol.sparse import nonzero_page_runs
from hasys.directories.protocol.storage_interfaces import (
    BLOCK_BYTES,
    SMALL_FILE_BYTES,
    ApplyError,
    DigestDepth,
    DirEntry,
    ObjectMissingError,
    ObjectState,
    ObjectStore,
)
from hasys.directories.protocol.suspects import Suspects
from hasys.model.coded_messages import msg
from hasys.model.in_sync_set import NO_TIMELINE

BACKUP_PREFIX = b"kept "
"""The name prefix of staged objects that are preserved. A resync that follows an interruption must not restore them."""
DISCARD_BATCH_SIZE = 1000
"""The maximum number of staged objects that are deleted at once."""
MAX_RESTORED_DEPTH = 256
"""A preserved object gets its original path back only if that path has at most this many components."""


class LocatedObjects:
    """The files and directories that a receiver can currently address by ID (has located).

    Each of them holds exactly one reference in the object store.
    """

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        self._ids: set[ObjectId] = set()

    def __contains__(self, id: ObjectId) -> bool:
        return id in self._ids

    def is_empty(self) -> bool:
        return not self._ids

    def locate(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        """Make a file or directory addressable by its ID, unless it already is. Raises :class:`ApplyError`."""
        if id not in self._ids:
            self._objects.locate(id, parent, name)
            self._ids.add(id)

    def locate_ancestor(self, id: ObjectId) -> None:
        """Make a directory that contains an addressable object, and the directories above it, addressable by ID.

        Raises :class:`ApplyError`.
        """
        for ancestor, location in ancestor_locations(self._objects, id, self._ids)[0]:
            self.locate(ancestor, location.parent, location.name)

    def add_created(self, id: ObjectId) -> None:
        """Record an object that was just created, which the object store already counts as located."""
        self._ids.add(id)

    def forget(self, id: ObjectId) -> None:
        """Release an object if it is located."""
        if id in self._ids:
            self._ids.remove(id)
            self._objects.forget(id)

    def forget_unlinked(self) -> None:
        """Forget the objects that have no name in the replica any more."""
        for id in [id for id in self._ids if id != ROOT and self._objects.location(id) is None]:
            self.forget(id)

    def forget_some(self, count: int) -> bool:
        """Release up to ``count`` objects, and return whether any are left."""
        for _ in range(min(count, len(self._ids))):
            self._objects.forget(self._ids.pop())
        return bool(self._ids)

    def clear(self) -> None:
        """Release all objects, for example because the connection has ended."""
        for id in self._ids:
            self._objects.forget(id)
        self._ids.clear()


class CompactIdSet:
    """A set of object IDs that needs little memory, because it may hold half of all files."""

    def __init__(self) -> None:
        self._buckets: dict[bytes, bytearray] = {}

    def add(self, id: ObjectId) -> None:
        """Add an ID to the set."""
        if id not in self:
            self._buckets.setdefault(id[-2:], bytearray()).extend(id)

    def __contains__(self, id: ObjectId) -> bool:
        bucket = self._buckets.get(id[-2:], b"")
        offset = bucket.find(id)
        while offset % len(id) and offset >= 0:
            offset = bucket.find(id, offset + 1)
        return offset >= 0


@dataclass(slots=True)
class _ListingCursor:
    """The local names of a directory whose listing arrives in several parts."""

    remaining: list[bytes]
    """The names that existed when the listing started and that no part has covered yet, in descending order."""
    created: set[bytes] = field(default_factory=set)
    """The names that the primary has created since the listing started."""

    def pop_names_up_to(self, last: bytes | None) -> Iterator[bytes]:
        """Remove and yield the names up to ``last``, or all names if it is None. Newly created names are skipped."""
        while self.remaining and (last is None or self.remaining[-1] <= last):
            name = self.remaining.pop()
            if name not in self.created:
                yield name


class ResyncReceiver:
    """Brings a replica from any state to the state that the primary describes."""

    def __init__(
        self,
        objects: ObjectStore,
        located: LocatedObjects,
        preserve_all: bool,
        replicated_id: ObjectId = b"",
        replaceable: CompactIdSet | None = None,
    ) -> None:
        """Read the staging directory. With ``preserve_all``, no version of any file on this replica may be lost.

        For ``replicated_id``, see :attr:`hasys.directories.protocol.receiver.Receiver.replicated_id`.
        """
        self._replicated_id = replicated_id
        self._objects = objects
        self._located = located
        self._preserve_all = preserve_all
        self.suspects = Suspects(objects)
        self._backup_dirs: Sequence[str] = ()
        """The backup directories that this resync last created before its end, to free disk space."""
        self._replaceable = replaceable or CompactIdSet()
        """The files that need no backup, because this resync created them or has already backed them up."""
        staged = objects.entries(STAGING)
        self._staged = {entry.id: entry.name for entry in staged if not entry.name.startswith(BACKUP_PREFIX)}
        self._name_counter = len(staged)
        self._original_paths: dict[bytes, bytes] = {}
        """The original path of each preserved object, by its name in the staging directory."""
        self._cursors: dict[ObjectId, _ListingCursor] = {}

    def _needs_backup(self, id: ObjectId, parent: ObjectId = b"") -> bool:
        return id not in self._replaceable and (self._preserve_all or self.suspects.includes(id, parent))

    def records_hidden_by(self, change: Change) -> tuple[IntentRecord, ...]:
        """Return the records for the objects that a change may hide from the comparison."""
        return tuple(record for record in self.suspects.take_moved(change) if record.id not in self._replaceable)

    # ---- concurrent changes

    def apply(self, change: Change) -> None:
        """Apply a change from the primary, provided that its names refer to the same objects here.

        Raises :class:`ApplyError`.
        """
        match change:
            case Removed(parent, name, id):
                self._check_name_has_id(parent, name, id)
                if self._needs_backup(id, parent):
                    return self._move_to_staging(parent, name, id, preserve=True)
            case Renamed(parent, name, to, new, id, replaced):
                self._check_name_has_id(parent, name, id)
                self._check_name_has_id(to, new, replaced)
                if replaced and not change.exchange and self._needs_backup(replaced, to):
                    self._move_to_staging(to, new, replaced, preserve=True)
            case Written(id) | Allocated(id):
                self._back_up_before_change(id)
            case AttributesChanged(id, attributes) if attributes.size is not None:
                self._back_up_before_change(id)
        self._objects.apply(change)
        match change:
            case Created(parent, name, id):
                self._record_name_on_primary(parent, name, id)
            case Linked(_, parent, name):
                self._record_name_on_primary(parent, name)
            case Renamed(parent, name, to, new):
                self._record_name_on_primary(to, new)
                if change.exchange:
                    self._record_name_on_primary(parent, name)
        return None

    def _record_name_on_primary(self, parent: ObjectId, name: bytes, id: ObjectId | None = None) -> None:
        """Record that the primary has this name. ``id`` is given if the object itself is new."""
        if parent in self._cursors:
            self._cursors[parent].created.add(name)
        if id is not None and (self._preserve_all or self.suspects.is_compared(id, parent)):
            self._replaceable.add(id)

    def _check_name_has_id(self, parent: ObjectId, name: bytes, id: ObjectId) -> None:
        """Raise :class:`ApplyError` unless the name belongs to this object, or is unused if ``id`` is empty."""
        entry = self._objects.entry(parent, name)
        if (entry.id if entry else b"") != id:
            raise ApplyError(msg("directory_replica.name_taken", "the name refers to another object"))

    def _back_up_before_change(self, id: ObjectId) -> None:
        """Back up a protected file before its data changes.

        Raises :class:`ApplyError` if the file was moved away, so that the primary has to send it again.
        """
        if not self._needs_backup(id):
            return None
        location = self._objects.location(id)
        if location is not None:
            self._located.locate_ancestor(location.parent)
            if location.links > 1:
                return self._back_up_by_copy(id, location.name)
            self._move_to_staging(location.parent, location.name, id, preserve=True)
        self._located.forget(id)
        raise ApplyError(BACKED_UP_REASON)

    def _move_to_staging(self, parent: ObjectId, name: bytes, id: ObjectId, preserve: bool = False) -> None:
        """Move an object to the staging directory. With ``preserve``, it becomes a backup and is never restored."""
        # The name records the decision, because a resync that follows a crash no longer knows the parent directory.
        is_backup = preserve or (
            not self._preserve_all
            and (
                self.suspects.includes(parent)
                or self._needs_backup(id, parent)
                or self._may_contain_suspects(parent, name)
                or is_generated_after(id, self._replicated_id)
                or self._objects.contains_excluded(parent, name)
            )
        )
        staged_name = self._unused_staged_name(name, is_backup)
        if is_backup or self._preserve_all:
            self._record_original_path(staged_name, parent, name)
        self._objects.apply(Renamed(parent, name, STAGING, staged_name, id))
        if preserve:
            self._staged.pop(id, None)
        else:
            self._staged.setdefault(id, staged_name)

    def _may_contain_suspects(self, parent: ObjectId, name: bytes) -> bool:
        # The records cannot tell: an earlier resync may have moved their objects.
        entry = self._objects.entry(parent, name) if self.suspects else None
        return entry is not None and S_ISDIR(entry.mode)

    def _record_original_path(self, staged_name: bytes, parent: ObjectId, name: bytes) -> None:
        if path := self._path_of(parent, name):
            self._original_paths[staged_name] = path

    def _path_of(self, parent: ObjectId, name: bytes) -> bytes:
        """Return the path of an entry, or empty bytes if it is staged or too deep."""
        names = [name]
        with suppress(ApplyError):
            while len(names) < MAX_RESTORED_DEPTH and (location := self._objects.location(parent)) is not None:
                names.append(location.name)
                parent = location.parent
        return b"/".join(reversed(names)) if parent == ROOT else b""

    def _unused_staged_name(self, name: bytes, preserve: bool) -> bytes:
        while True:
            self._name_counter += 1
            staged_name = (BACKUP_PREFIX if preserve else b"") + b"%d." % self._name_counter + name[-200:]
            if self._objects.entry(STAGING, staged_name) is None:
                return staged_name

    def _back_up_by_copy(self, id: ObjectId, name: bytes) -> None:
        """Back up a file that stays in place. After a rename, its other names would still lead to the old file."""
        objects, state = self._objects, self._objects.get_state(id)
        staged_name = self._unused_staged_name(name, preserve=True)
        if (location := objects.location(id)) is not None:
            self._record_original_path(staged_name, location.parent, location.name)
        copy = replace(state, id=preexisting_id(blake2b(id + staged_name).digest()))
        objects.apply(object_diff.creation_change(STAGING, staged_name, copy))
        try:
            for block_start in range(0, state.attributes.size or 0, BLOCK_BYTES):
                for offset, run in nonzero_page_runs(objects.read(id, block_start, BLOCK_BYTES)):
                    objects.apply(Written(copy.id, block_start + offset, run))
            for change in object_diff.corrective_changes(objects.get_state(copy.id), copy):
                objects.apply(change)
            objects.fsync_blocking(copy.id)  # the original is overwritten next
        except ApplyError:
            # the original is unchanged, and the next pass retries
            objects.apply(Removed(STAGING, staged_name, copy.id))
            raise
        finally:
            objects.forget(copy.id)
        self._replaceable.add(id)

    # ---- directory entries

    def locate(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        """Make an object addressable by its ID, looking for it under this name or in the staging directory.

        If it is in neither, later messages about it fail.
        """
        with suppress(ApplyError):
            self._located.locate(id, parent, name)
            return
        if id in self._staged:
            with suppress(ApplyError):
                self._located.locate(id, STAGING, self._staged[id])

    def handle_listing(self, message: Listing, local_names: list[bytes] | None = None) -> ListingReply:
        """Compare part of the primary's directory listing with the local directory, and return the reply.

        The message's ``step`` selects what is done about the differences. With the first part, ``local_names`` may
        give the local names that the listing covers, in descending order.

        Raises :class:`ApplyError` if the directory is not located.
        """
        id, names = message.directory, {name: id for name, id, _ in message.entries}
        if local_names is not None:
            self._cursors[id] = _ListingCursor(local_names)
        elif message.first or id not in self._cursors:
            self._cursors[id] = _ListingCursor(sorted(self._objects.list_names(id), reverse=True))
        last = (message.entries[-1][0] if message.entries else b"") if message.more else None
        extra = [name for name in self._cursors[id].pop_names_up_to(last) if name not in names]
        if not message.more:
            del self._cursors[id]
        foreign = self._externally_created_names(id, (*names, *extra)) if message.step == ListingStep.CLEAR else ()
        local = {
            entry.name: entry
            for entry in self._objects.entries(id, (*names, *extra), message.depth, self._adoptable_ids(message))
        }
        if message.step == ListingStep.VERIFY:
            matching = [
                (name, digest) for name, child, digest in message.entries if name in local and local[name].id == child
            ]
            missing = names.keys() - {name for name, _ in matching}
            different = [name for name, digest in matching if not self._has_digest(message, local[name], digest)]
            return ListingReply(id, tuple(missing), (*different, *(local.keys() - names.keys())))
        for entry in [entry for entry in local.values() if names.get(entry.name) != entry.id]:
            self._move_to_staging(id, entry.name, entry.id, preserve=entry.name in foreign)
            del local[entry.name]
        if message.step == ListingStep.CLEAR:
            return ListingReply(
                id, tuple(name for name in names.keys() - local.keys() if names[name] not in self._staged), ()
            )
        restored = [
            name
            for name, child, _ in message.entries
            if name not in local and self.place_existing_object(child, id, name)
        ]
        local |= {entry.name: entry for entry in self._objects.entries(id, restored, message.depth)}
        different = [
            name for name, _, digest in message.entries if name in local and local[name].digest != (digest or None)
        ]
        return ListingReply(id, tuple(names.keys() - local.keys()), tuple(different))

    def _has_digest(self, listing: Listing, entry: DirEntry, digest: bytes) -> bool:
        """Return whether an object has this digest, or would have it on the primary's type of file system."""
        if entry.digest == digest:
            return True
        self._objects.locate(entry.id, listing.directory, entry.name)
        try:
            state = self._objects.get_state(entry.id)
            has_data = listing.depth == DigestDepth.DATA and 0 < entry.size <= SMALL_FILE_BYTES
            data = self._objects.read(entry.id, 0, entry.size) if has_data else b""
        finally:
            self._objects.forget(entry.id)
        forms = {with_aliases(state.xattrs), without_aliases(state.xattrs)} - {state.xattrs}
        return any(object_diff.digest(replace(state, xattrs=xattrs), data) == digest for xattrs in forms)

    def _externally_created_names(self, directory: ObjectId, names: Iterable[bytes]) -> Collection[bytes]:
        """Return the names of objects that were created outside replication.

        Call this before listing gives them an ID.
        """
        return () if self._preserve_all else self._objects.foreign_names(directory, names)

    def _adoptable_ids(self, message: Listing) -> Mapping[bytes, tuple[ObjectId, bytes]]:
        """Return the primary's ID and digest for each name whose local object may adopt that ID.

        An object that was never part of a replica may have been restored from the same backup as the primary's. If its
        attributes match, it is treated as the same object and its data is compared.
        """
        if message.step != ListingStep.CLEAR or not message.depth:
            return {}
        staged_ids = self._staged.keys()
        return {
            name: (id, digest)
            for name, id, digest in message.entries
            if id not in staged_ids and id not in self._located and self.suspects.may_adopt(id, message.directory)
        }

    def place_existing_object(self, id: ObjectId, parent: ObjectId, name: bytes) -> bool:
        """Give an object that the replica already has this name. Return False if the replica does not have it."""
        staged_name = self._staged.get(id)
        entry = self._objects.entry(STAGING, staged_name) if staged_name else None
        if staged_name and entry is not None and entry.id == id:
            del self._staged[id]
            self._objects.apply(Renamed(STAGING, staged_name, parent, name, id))
            if not S_ISDIR(entry.mode):
                self._located.locate(id, parent, name)  # it may have more hard links
            return True
        if id not in self._located:
            return False
        location = self._objects.location(id)
        if location is None:
            return False
        if S_ISDIR(self._objects.get_state(id).mode):
            self._located.locate_ancestor(location.parent)
            self._objects.apply(Renamed(location.parent, location.name, parent, name, id))
        else:
            self._objects.apply(Linked(id, parent, name))
        return True

    def stage_conflicts(self, directory: ObjectId, wanted: Mapping[bytes, ObjectId]) -> None:
        """Move every object that has one of these names, but not the wanted ID, to the staging directory."""
        foreign = self._externally_created_names(directory, wanted)
        for entry in self._objects.entries(directory, wanted):
            if wanted[entry.name] != entry.id:
                self._move_to_staging(directory, entry.name, entry.id, preserve=entry.name in foreign)

    def stage(self, directory: ObjectId, name: bytes, id: ObjectId) -> None:
        """Move an object to the staging directory, from where it can be placed under another name."""
        self._move_to_staging(directory, name, id)

    def list_staged(self) -> list[tuple[ObjectId, bytes]]:
        """Return the staged objects that may still be placed, with their names in the staging directory."""
        return list(self._staged.items())

    def reclaim_disk_space(self, timeline: str) -> Sequence[str]:
        """Free disk space, or let the administrator do so. Return the backup directories that were created for that.

        Staged objects that the primary has not asked for yet are deleted; the primary sends them if they are needed
        after all. Preserved objects are never deleted. They leave the staging directory early, so that the
        administrator can inspect and delete them.
        """
        if not self._preserve_all:
            disposable = ((name, id) for id, name in self._staged.items() if not name.startswith(BACKUP_PREFIX))
            names = dict(islice(disposable, DISCARD_BATCH_SIZE))
            discarded = self._objects.discard(names)
            for name in discarded:
                del self._staged[names[name]]
            if discarded:
                return ()
        if any(map(self._objects.has_backup, self._backup_dirs)):
            return ()  # each retry would otherwise add a directory, and an event
        if not any(self._preserve_all or name.startswith(BACKUP_PREFIX) for name in self._objects.list_names(STAGING)):
            return ()
        try:
            self._backup_dirs = self.finish_and_empty_staging(timeline)
        except ApplyError:
            return ()
        self._located.forget_unlinked()
        return self._backup_dirs

    # ---- objects ----

    def apply_object_state_and_name(
        self, message: PutObject, lost_bits: lost_setid_bits.LostBits | None = None
    ) -> None:
        """Give an object the state and the name in the message. Raises :class:`ApplyError`.

        A resync passes ``lost_bits``. A batch does not, because it has only the objects that the primary has changed.
        """
        parent, name, wanted, data = message.parent, message.name, message.state, message.data
        exists = wanted.id in self._staged or wanted.id in self._located
        if data is None or not message.may_create or exists or not self._create_small_file(parent, name, wanted, data):
            self._reconcile_object(message, lost_bits)
        if message.stays_located:
            self._located.locate(wanted.id, parent, name)
        else:
            self._located.forget(wanted.id)

    def _create_small_file(self, parent: ObjectId, name: bytes, wanted: ObjectState, data: bytes) -> bool:
        """Create a small file that the replica lacks. Return False if its name belongs to another object."""
        if not self._objects.create_file(parent, name, wanted, data):
            return False
        self._record_name_on_primary(parent, name, wanted.id)
        return True

    def _reconcile_object(self, message: PutObject, lost_bits: lost_setid_bits.LostBits | None) -> None:
        """Find or create the object of the message, and correct its attributes and data."""
        parent, name, wanted, data = message.parent, message.name, message.state, message.data
        entry: DirEntry | None = self._objects.entry(parent, name)
        if entry is not None and entry.id != wanted.id:
            self._move_to_staging(parent, name, entry.id)
            entry = None
        if entry is not None or self.place_existing_object(wanted.id, parent, name):
            self._located.locate(wanted.id, parent, name)
        elif not message.may_create:
            raise ObjectMissingError
        else:
            self._located.forget(wanted.id)
            self._objects.apply(object_diff.creation_change(parent, name, wanted))
            self._located.add_created(wanted.id)
            self._record_name_on_primary(parent, name, wanted.id)
        current = self._objects.get_state(wanted.id)
        protected = self._needs_backup(wanted.id)
        data_differs = data is not None and (
            (
                not protected
                and object_diff.comparable_attributes(current) != object_diff.comparable_attributes(wanted)
            )  # no need to read it
            or self._objects.read(wanted.id, 0, len(data) + 1) != data
        )
        lost_xattrs = set(without_aliases(current.xattrs)) - set(wanted.xattrs)
        loses_xattrs = protected and S_ISREG(current.mode) and bool(lost_xattrs)
        if (
            data_differs
            or loses_xattrs
            or (current.attributes.size != wanted.attributes.size and not S_ISDIR(wanted.mode))
        ):
            try:
                self._back_up_before_change(wanted.id)
            except ApplyError:
                if data is None or not self._create_small_file(parent, name, wanted, data):
                    raise
                return
        if (
            lost_bits is not None
            and lost_setid_bits.may_be_lost(current, wanted, is_suspect=protected)
            and wanted.id not in self._replaceable
        ):
            self._back_up_by_copy(wanted.id, name)
            lost_bits.add(self._path_of(parent, name), current.mode)
        # truncate first, or the kernel would read the pages that are overwritten
        if data_differs and current.attributes.size:
            self._objects.apply(AttributesChanged(wanted.id, Attributes(size=0)))
            current = self._objects.get_state(wanted.id)
        for change in object_diff.corrective_changes(current, wanted):
            self._objects.apply(change)
        if data_differs and data:
            for offset, run in nonzero_page_runs(data):
                self._objects.apply(Written(wanted.id, offset, run, wanted.attributes.mtime or 0))
            for change in object_diff.capability_restore_changes(wanted):
                self._objects.apply(change)

    def finish_and_empty_staging(self, timeline: str) -> Sequence[str]:
        """Empty the staging directory, and return the backup directories that now hold the preserved files.

        Objects that an interrupted resync decided to preserve are preserved, whatever this resync would have decided.
        Raises :class:`ApplyError`.
        """
        names = self._objects.list_names(STAGING)
        disposable = [] if self._preserve_all else [name for name in names if not name.startswith(BACKUP_PREFIX)]
        has_backups = len(disposable) < len(names)
        if has_backups and disposable:
            self._objects.discard(disposable)
        backup_dirs = self._objects.clear_staging(
            (timeline or NO_TIMELINE) if has_backups else "", self._original_paths
        )
        self._staged, self._original_paths = {}, {}
        return backup_dirs
