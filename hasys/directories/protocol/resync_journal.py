"""The journal with which a replica resumes an interrupted full resync without reading or preserving its results again.

The journal is a segment of the write-intent log that never becomes durable, so whatever clears the log voids it. It
refers to a *base*, a checkpoint of the primary, and holds all records since. A range that it marks as done has the
content that it had at the base, except where these records say otherwise. A mark is logged only after its data is on
disk. It names the inode, because a replica can have two files with one ID during a resync.

The journal also lists the files that the resync has created, which need not be preserved.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2b

from hasys.directories.protocol.changes import ROOT, ObjectId
from hasys.directories.protocol.environment_interfaces import Callback, Checkpoint, IntentRecord, LocalReplica
from hasys.directories.protocol.messages import FileProgress, Listing, PutObject, RemainingExtents
from hasys.directories.protocol.resync_queue import ALL_EXTENTS
from hasys.directories.protocol.resync_receiver import CompactIdSet
from hasys.directories.protocol.storage_interfaces import ApplyError

PINGS_PER_SAVE = 10
"""The journal is saved after this many pings, which is about every five seconds."""
IDS_PER_RECORD = 4096
MAX_REMAINING_RANGES = 1 << 16
"""A file with more changed ranges is compared in full, because they would not fit into a frame."""

_SEGMENT = Checkpoint(b"resync", ROOT)
_JOURNAL_ID: ObjectId = b"\xff" * 16
"""The ID in the journal's own records. Their ``name`` is their kind, and their ``ancestors`` are a list of IDs."""
_BASE, _TIMELINE, _CREATED, _MARKED, _DONE = b"base ", b"timeline ", b"created", b"marked", b"done"
_WHOLE_FILE = (0, ALL_EXTENTS - 1)
"""The extents that void the marks of one file. A larger count may cover a whole subtree, and voids all marks."""


def announced_base(records: Iterable[IntentRecord]) -> bytes:
    """Return the name of the base that a replica's records announce, or empty bytes."""
    return _find_header(records, _BASE)


def names_every_change(records: Iterable[IntentRecord]) -> bool:
    """Return whether the records name each changed file by its ID, unlike those for a subtree or for a mismatch."""
    return all(record.extent_count < ALL_EXTENTS for record in records)


def _find_header(records: Iterable[IntentRecord], kind: bytes) -> bytes:
    names = (record.name for record in records if record.id == _JOURNAL_ID)
    return next((name.removeprefix(kind) for name in names if name.startswith(kind)), b"")


class _JournaledIds(CompactIdSet):
    """A set of IDs that remembers which of them are not in the log yet."""

    def __init__(self) -> None:
        super().__init__()
        self.unsaved: list[ObjectId] = []

    def add(self, id: ObjectId) -> None:
        super().add(id)
        self.unsaved.append(id)

    def load(self, ids: Iterable[ObjectId]) -> None:
        for id in ids:
            super().add(id)

    def take_records(self, kind: bytes, extents: int = 0) -> list[IntentRecord]:
        ids, self.unsaved = self.unsaved, []
        parts = (tuple(ids[start : start + IDS_PER_RECORD]) for start in range(0, len(ids), IDS_PER_RECORD))
        return [IntentRecord(_JOURNAL_ID, part, extents, name=kind) for part in parts]


@dataclass(slots=True)
class _Marks:
    """What is known relative to one base. A *key* is the digest of a file's ID and inode number."""

    base: bytes = b""
    files: _JournaledIds = field(default_factory=_JournaledIds)
    """The IDs of the files that have a mark."""
    complete: _JournaledIds = field(default_factory=_JournaledIds)
    """The keys of the files that are done."""
    prefixes: dict[bytes, int] = field(default_factory=dict)
    """The number of leading extents that are done, by key."""
    unsaved_prefixes: dict[bytes, int] = field(default_factory=dict)
    changed: dict[ObjectId, set[tuple[int, int]]] = field(default_factory=dict)


class ResyncJournal:
    """The journal of one receiver. It outlasts connections."""

    def __init__(self, replica: LocalReplica, on_failed: Callable[[str], None]) -> None:
        """Load the journal that an earlier worker has left, if it is still valid."""
        self.created = _JournaledIds()
        """The files whose content came from the primary's timeline, or was already preserved."""
        self._replica = replica
        self._on_failed = on_failed
        self._is_recording = self._is_saving = self._must_save_again = False
        self._max_id = b""
        self._pings = 0
        self._carried: list[IntentRecord] = []
        self._transfers: dict[ObjectId, bytes] = {}
        """The key of each file whose transfer has had no failure so far."""
        self._reported: dict[ObjectId, bytes] = {}
        """The key of each file whose transfer is about to skip some extents."""
        records = self._logged_records() if self._is_resync_unfinished() else []
        self._timeline, self._marks = _find_header(records, _TIMELINE), _Marks(announced_base(records))
        self.on_records(records)
        for record in records:
            if record.id == _JOURNAL_ID:
                self._load(record)

    def _is_resync_unfinished(self) -> bool:
        return self._replica.metadata_store.metadata.joining and not self._replica.log.durable_checkpoints()

    def _logged_records(self) -> list[IntentRecord]:
        return list(self._replica.log.records_since(_SEGMENT.name))

    def _load(self, record: IntentRecord) -> None:
        marks = self._marks
        if record.name == _DONE and record.first_extent < ALL_EXTENTS:
            for key in record.ancestors:
                marks.prefixes[key] = max(marks.prefixes.get(key, 0), record.first_extent)
        elif ids := {_CREATED: self.created, _MARKED: marks.files, _DONE: marks.complete}.get(record.name):
            ids.load(record.ancestors)

    # ---- start and end

    def announcement(self) -> tuple[IntentRecord, ...]:
        """Return the records that name the base to a primary.

        Earlier releases ignore the records of an inconsistent replica that has no common checkpoint.
        """
        is_valid = self._marks.base and self._is_resync_unfinished()
        return (IntentRecord(_JOURNAL_ID, name=_BASE + self._marks.base),) if is_valid else ()

    def keep_valid_part(self, timeline: str, base: Checkpoint | None) -> None:
        """Forget what does not hold for the resync that starts. Call :meth:`replace_log` or :meth:`end` next."""
        self._carried = self._logged_records()
        if not self._is_resync_unfinished() or self._timeline != timeline.encode():
            self._carried, self._timeline, self.created, self._marks = [], timeline.encode(), _JournaledIds(), _Marks()
        if base is None or base.name != self._marks.base:
            self._carried = [record for record in self._carried if (record.id, record.name) == (_JOURNAL_ID, _CREATED)]
            self._marks = _Marks(base.name if base else b"")
        self._max_id, self._transfers, self._reported = base.max_id if base else b"", {}, {}

    def replace_log(self, on_done: Callback) -> None:
        """Make the journal the only segment of the log, and call ``on_done`` once that is durable."""
        log, records, self._carried, self._is_recording = self._replica.log, self._carried, [], True
        headers = (_TIMELINE + self._timeline, _BASE + self._marks.base)
        log.clear(lambda: None)
        log.open(_SEGMENT)
        log.add([*records, *(IntentRecord(_JOURNAL_ID, name=name) for name in headers)], on_done)

    @property
    def exists(self) -> bool:
        """Whether there is anything to resume from."""
        return bool(self._timeline or self._marks.base)

    @property
    def is_recording(self) -> bool:
        """Whether the journal is the only segment of the log, and receives marks."""
        return self._is_recording

    def stop_recording(self) -> None:
        """Log no more marks, because another segment follows, whose records other replicas may read."""
        self._is_recording = False

    def discard(self) -> None:
        """Remove the journal from the log. That is durable before any later entry of the log."""
        # The marked files stay known, so that replacing one of them waits until the removal is durable.
        self._is_recording, self._marks = False, _Marks(files=self._marks.files)
        self._replica.log.merge(_SEGMENT.name)

    def end(self) -> None:
        """Forget everything, because files now change in ways that the journal does not follow."""
        self.discard()
        self._timeline, self.created, self._marks = b"", _JournaledIds(), _Marks()

    # ---- following the resync

    def on_records(self, records: Sequence[IntentRecord]) -> None:
        """Note records that the caller logs."""
        if not names_every_change(records):
            self._marks = _Marks()
        for record in records if self._marks.base else ():
            if record.extent_count:
                self._marks.changed.setdefault(record.id, set()).add((record.first_extent, record.extent_count))

    def on_failure(self, records: Iterable[IntentRecord]) -> None:
        """Accept no further progress for the current transfers of these objects."""
        for record in records:
            self._transfers.pop(record.id, None)

    def records_before_put(self, message: PutObject) -> tuple[IntentRecord, ...]:
        """Return the records that must be durable before a file is replaced. The new one may get the same inode."""
        id = message.state.id
        if not message.may_create and message.data is None:
            return ()
        self._transfers.pop(id, None)
        records = (IntentRecord(id, (), *_WHOLE_FILE),) if id in self._marks.files else ()
        self.on_records(records)
        return records

    def on_progress(self, message: FileProgress) -> None:
        """Note the start of a file's transfer, or mark its leading extents as done."""
        id, marks, objects = message.id, self._marks, self._replica.objects
        expected = (self._transfers if message.extents else self._reported).pop(id, None)
        with suppress(ApplyError):
            if not marks.base or id > self._max_id or (location := objects.location(id)) is None:
                return  # The primary logs no changes to a file that is newer than its checkpoint.
            key = self._key(id, location.parent, location.name)
            if not message.extents:
                has_data = message.is_new and objects.seek_data(id, 0) < (objects.get_state(id).attributes.size or 0)
                if expected in (None, key) and not has_data:
                    self._transfers[id] = key
            elif key == expected:
                self._mark(id, key, message.extents)

    def _mark(self, id: ObjectId, key: bytes, extents: int) -> None:
        marks = self._marks
        if id not in marks.files:
            marks.files.add(id)
        if extents < ALL_EXTENTS:
            self._transfers[id] = key
            marks.prefixes[key] = marks.unsaved_prefixes[key] = max(extents, marks.prefixes.get(key, 0))
        elif key not in marks.complete:
            marks.complete.add(key)

    def _key(self, id: ObjectId, directory: ObjectId, name: bytes) -> bytes:
        return blake2b(b"%b%d" % (id, self._replica.objects.inode_number(directory, name)), digest_size=16).digest()

    def remaining_extents(self, listing: Listing, missing: Sequence[bytes]) -> list[RemainingExtents]:
        """Return what is left to compare of the marked files in a listing that the replica has just applied."""
        marks, result = self._marks, []
        for name, id, _ in listing.entries:
            changed = marks.changed.get(id, ())
            if id in marks.files and name not in missing and len(changed) <= MAX_REMAINING_RANGES:
                key = self._key(id, listing.directory, name)
                if done := ALL_EXTENTS if key in marks.complete else marks.prefixes.get(key, 0):
                    self._reported[id] = key
                    result.append(RemainingExtents(id, (*sorted(changed), (done, ALL_EXTENTS))))
        return result

    # ---- saving

    def on_ping(self) -> None:
        """Save regularly. A receiver has no other clock."""
        self._pings += 1
        if not self._pings % PINGS_PER_SAVE:
            self.save()

    def save(self) -> None:
        """Flush the replica, and then log the marks and the created files that precede the flush."""
        self._must_save_again = self._is_saving
        if self._is_saving or not self._is_recording:
            return
        marks = self._marks
        prefixes, marks.unsaved_prefixes = marks.unsaved_prefixes, {}
        records = [
            *self.created.take_records(_CREATED),
            *marks.files.take_records(_MARKED),
            *marks.complete.take_records(_DONE, ALL_EXTENTS),
            *(IntentRecord(_JOURNAL_ID, (key,), extents, name=_DONE) for key, extents in prefixes.items()),
        ]
        if records:
            self._is_saving = True
            self._replica.objects.sync(partial(self._on_synced, marks, records))

    def _on_synced(self, marks: _Marks, records: Sequence[IntentRecord], error: str) -> None:
        self._is_saving = False
        if error:
            return self._on_failed(error)
        if self._is_recording and marks is self._marks:
            self._replica.log.add(records, lambda: None)
        return self.save() if self._must_save_again else None
