"""Online verification: a read-only comparison of all objects with an in-sync replica.

The requests are ordered with the change stream, so both sides compare the same point in time. Objects are compared in
the order of their paths, so a path and an offset describe the progress on any replica. An object that is renamed into
the part already verified is covered by the next verification.
"""

from collections import deque
from collections.abc import Generator, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from stat import S_ISDIR, S_ISREG

from hasys.directories.protocol import intent_cache
from hasys.directories.protocol.changes import ROOT, Change, ObjectId
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.messages import (
    CompareBlock,
    CompareReply,
    Listing,
    ListingReply,
    ListingStep,
    PartialListing,
    ReadAheadDone,
    ResyncReply,
    VerificationPosition,
)
from hasys.directories.protocol.read_ahead import PendingRead, ReadAhead
from hasys.directories.protocol.resync_object_location_tracker import ObjectLocations
from hasys.directories.protocol.resync_queue import ALL_EXTENTS, LISTING_SIZE
from hasys.directories.protocol.resync_sender import ResyncOptions
from hasys.directories.protocol.storage_interfaces import (
    BLOCK_BYTES,
    EXTENT_BYTES,
    SMALL_FILE_BYTES,
    ApplyError,
    DigestDepth,
    DirEntry,
    ObjectStore,
)
lazy from hasys.directories.protocol.change_stream import ChangeStream
lazy from hasys.directories.protocol.connected_replica_state import Peer

MAX_NAMED_PATHS = 5
MAX_UNANSWERED = 4
"""Fewer than for a resync, because the application's writes to this replica queue behind the requests."""
READ_AHEAD_BLOCKS = 4
INODE_COST_BYTES = 1024
"""What reading the attributes of one object counts towards the rate limit."""
MAX_REMOVED_NAMES = 1024
"""A directory is listed again if this many consecutive names have been removed since it was listed."""


@dataclass(slots=True, eq=False)
class _Visit:
    """A directory or a large file on the path that is being compared. Both replicas can address it by ID."""

    id: ObjectId
    name: bytes
    steps: Iterator[int] = field(init=False)


@dataclass(slots=True, eq=False)
class _Request:
    """A listing or the comparison of a range."""

    position: VerificationPosition
    """Where the verification has to resume if no reply arrives."""
    record: IntentRecord
    """The record for the directory or the extent."""
    path: tuple[bytes, ...]
    entries: Sequence[DirEntry] = ()
    reply: ResyncReply | None = None
    is_abandoned: bool = False


class Verifier:
    """Compares one replica from a position onwards, in small steps, and records the differences.

    Each step yields the bytes that it has read, at least 1, or 0 if it waits for a thread or for a reply.
    """

    def __init__(
        self,
        objects: ObjectStore,
        stream: ChangeStream,
        peer: Peer,
        start: VerificationPosition,
        options: ResyncOptions,
    ) -> None:
        self.mismatches: dict[IntentRecord, None] = {}
        """The records of the objects that differ."""
        self.paths: set[bytes] = set()
        """The paths of the first few of them."""
        self.read_error: tuple[bytes, str] | None = None
        """The path and the error of the last object that the primary could not read, and so has skipped."""
        self.listing_size = LISTING_SIZE
        self._chunk_size = LISTING_SIZE
        """The number of names that were last read ahead. ``listing_size`` may grow before they are listed."""
        self.is_complete = False
        """Whether the last object has been reached."""
        self._objects = objects
        self._stream = stream
        self._send = partial(stream.send_to_receiver, peer)
        self._locations = ObjectLocations(objects, self._send, stream.located)
        self._read_ahead = ReadAhead(objects, self._send, options.is_extended, options.on_ready)
        self._is_extended = options.is_extended
        self._reached = start
        """Everything before this position has been requested."""
        self._unanswered: deque[_Request] = deque()
        self._visits = [_Visit(ROOT, b"")]
        self._visits[0].steps = self._compare_directory(ROOT)

    @property
    def position(self) -> VerificationPosition:
        """The position before which everything has been compared."""
        return self._unanswered[0].position if self._unanswered else self._reached

    @property
    def has_ended(self) -> bool:
        """Whether the verifier is complete or closed, and no reply can arrive that the next one would mistake."""
        return not self._visits and not self._unanswered

    def step(self) -> int:
        """Do a small amount of work."""
        if not self._visits or len(self._unanswered) >= MAX_UNANSWERED:
            return 0
        visit = self._visits[-1]
        try:
            size = next(visit.steps, None) if self._has_name(visit.id) else None
        except ApplyError as error:
            size, self.read_error = None, (b"/".join(self._path()), str(error))
        if size is None:
            self._leave()
            self.is_complete = not self._visits
        return 1 if size is None else size

    def close(self) -> None:
        """Make no more requests, and release all objects, so that a deleted file does not stay allocated."""
        while self._visits:
            self._leave()

    def needs_object_addressable(self, id: ObjectId) -> bool:
        """Return whether the other replica must keep an object addressable, even if the kernel has forgotten it."""
        return any(visit.id == id for visit in self._visits)

    def _has_name(self, id: ObjectId) -> bool:
        with suppress(ApplyError):
            return id == ROOT or self._objects.location(id) is not None
        return False

    def _leave(self) -> None:
        if self in self._stream.watchers and self._is_extended:
            # The other replica keeps its fast path off until a listing uses the names that it has read.
            id = self._visits[-1].id
            message = PartialListing(id, ListingStep.VERIFY, DigestDepth.NONE, (), ())
            self._request(message, IntentRecord(id)).is_abandoned = True
        self._stop_watching_names()
        self._locations.release(self._visits.pop().id)

    def _path(self) -> tuple[bytes, ...]:
        return tuple(visit.name for visit in self._visits[1:])

    def _advance(self, path: tuple[bytes, ...], offset: int = 0, size: int = 0, files: int = 0) -> None:
        """Move the position forward, and count the bytes and the files that it passes."""
        old = self._reached
        path, offset = max((path, offset), (old.path, old.offset))
        self._reached = VerificationPosition(path, offset, old.bytes_done + size, old.files_done + files)

    def _request(
        self, message: Listing | PartialListing | CompareBlock, record: IntentRecord, entries: Sequence[DirEntry] = ()
    ) -> _Request:
        self._unanswered.append(request := _Request(self._reached, record, self._path(), entries))
        self._send(message)
        return request

    # ---- directories

    def on_change(self, change: Change) -> None:
        """Note a change while a thread lists a directory. The verifier watches the stream only during that time."""
        self._read_ahead.snapshots.on_change(change)

    def record_write(self, id: ObjectId, offset: int, size: int) -> None:
        """Ignore a write, which changes no name."""

    def _stop_watching_names(self) -> None:
        self._stream.watchers = tuple(watcher for watcher in self._stream.watchers if watcher is not self)
        self._read_ahead.snapshots.open.clear()

    def _compare_directory(self, id: ObjectId) -> Iterator[int]:
        is_done = False
        while not is_done:
            self._stream.add_watcher(self)
            yield from _wait_for(self._read_ahead.names(id, directories_only=False, remote=True))
            names = self._read_ahead.snapshots.take(id)
            self._stop_watching_names()
            # An empty first part makes the other replica fix its names at the same point of the stream.
            self._send_listing(id, DigestDepth.NONE, (), first=True, more=bool(names))
            is_done = yield from self._compare_names(id, names)

    def _compare_names(self, id: ObjectId, names: list[bytes]) -> Generator[int, None, bool]:
        """Compare the names, which are in descending order. Return False if the directory must be listed again.

        Names before the position are listed without digests, because the other replica would report them as extra.
        """
        path, reached = self._path(), self._reached.path
        start = reached[len(path)] if reached[: len(path)] == path and len(reached) > len(path) else b""
        read = None
        while names:
            yield from _wait_for(read or self._read_entries_ahead(id, names, start))
            depth = DigestDepth.NONE if names[-1] < start else DigestDepth.DATA
            entries = self._take_entries(id, names, start)
            if entries is None:
                return False
            if not depth and any(entry.name >= start for entry in entries):
                depth = DigestDepth.DATA
                entries = self._objects.entries(id, [entry.name for entry in entries], depth)
            request = self._send_listing(id, depth, entries, first=False, more=bool(names))
            small_sizes = [entry.size for entry in entries if not _needs_visit(entry)]
            needs_visits = len(small_sizes) < len(entries)
            read = self._read_entries_ahead(id, names, start) if names and not needs_visits else None
            yield (sum(small_sizes) if depth else 0) + INODE_COST_BYTES * (1 + len(entries))
            yield from self._visit_entries(request, [entry for entry in entries if entry.name >= start])
        return True

    def _read_entries_ahead(self, id: ObjectId, names: list[bytes], start: bytes) -> PendingRead:
        self._chunk_size = self.listing_size
        chunk = names[-self._chunk_size :][::-1]
        return self._read_ahead.entries(id, chunk, with_data=chunk[-1] >= start, remote=True)

    def _take_entries(self, id: ObjectId, names: list[bytes], start: bytes) -> Sequence[DirEntry] | None:
        """Remove the next names and return their entries, or return None if too many of them no longer exist.

        A listing covers the names up to its last entry. An absent name after that stays for the next listing, because
        the application may create it again in between.
        """
        depth = DigestDepth.NONE if names[-1] < start else DigestDepth.DATA
        for end in range(len(names), len(names) - MAX_REMOVED_NAMES, -self._chunk_size):
            begin = max(0, end - self._chunk_size)
            entries = sorted(self._objects.entries(id, names[begin:end], depth), key=lambda entry: entry.name)
            if entries or not begin:
                del names[names.index(entries[-1].name, begin) if begin else 0 :]
                return entries
        return None

    def _send_listing(
        self, id: ObjectId, depth: DigestDepth, entries: Sequence[DirEntry], first: bool, more: bool
    ) -> _Request:
        listed = tuple([(entry.name, entry.id, entry.digest) for entry in entries])
        message = Listing(id, ListingStep.VERIFY, depth, listed, first, more)
        return self._request(message, intent_cache.build_record(self._objects, id), entries)

    def _visit_entries(self, request: _Request, entries: Sequence[DirEntry]) -> Iterator[int]:
        """Visit the subdirectories and large files of a listing. Its digests cover all other entries."""
        for needs_visit, group in groupby(entries, _needs_visit):
            run = list(group)
            if not needs_visit:
                following = (*request.path, run[-1].name + b"\0")
                self._advance(following, size=sum([entry.size for entry in run]), files=len(run))
                continue
            for entry in run:
                self._advance((*request.path, entry.name))
                while not isinstance(request.reply, ListingReply):
                    yield 0
                if entry.name not in request.reply.missing and self._enter(request.record.id, entry):
                    yield 1
                self._advance((*request.path, entry.name + b"\0"), files=not S_ISDIR(entry.mode))

    def _enter(self, parent: ObjectId, entry: DirEntry) -> bool:
        if self.needs_object_addressable(entry.id) or not self._locations.locate(parent, entry):
            return False  # It has moved since it was listed.
        self._visits.append(visit := _Visit(entry.id, entry.name))
        visit.steps = self._compare_directory(entry.id) if S_ISDIR(entry.mode) else self._compare_file(entry)
        return True

    # ---- large files

    def _compare_file(self, entry: DirEntry) -> Iterator[int]:
        id, path = entry.id, self._path()
        offset = dense_until = self._reached.offset if self._reached.path == path else 0
        reads: dict[int, PendingRead] = {}
        while offset < (size := min(entry.size, self._objects.get_state(id).attributes.size or 0)):
            for start in range(offset, min(size, offset + READ_AHEAD_BLOCKS * BLOCK_BYTES), BLOCK_BYTES):
                if start not in reads:
                    reads[start] = self._read_ahead.data(id, [(start, start + BLOCK_BYTES)], remote=True)
            yield from _wait_for(reads.pop(offset))
            record = intent_cache.build_record(self._objects, id, offset // EXTENT_BYTES, 1)
            end = min(self._objects.seek_data(id, offset), size) if offset >= dense_until else offset
            end -= (end - offset) % BLOCK_BYTES
            if end - offset > BLOCK_BYTES:
                request = self._request(CompareBlock(id, offset, end - offset, b""), record)
                while not isinstance(request.reply, CompareReply):
                    yield 0
                if not request.reply.same:  # It is no hole on the other replica, but may hold only zeros.
                    dense_until = end
                    continue
                reads, cost = {start: read for start, read in reads.items() if start >= end}, INODE_COST_BYTES
            else:
                self._request(
                    CompareBlock(id, offset, BLOCK_BYTES, self._objects.digest(id, offset, BLOCK_BYTES)), record
                )
                end = min(offset + BLOCK_BYTES, size)
                cost = end - offset
            self._advance(path, end, end - offset)
            offset = end
            yield cost

    # ---- replies

    def on_reply(self, message: ResyncReply) -> None:
        """Handle a reply. Listings and comparisons are answered in the order of their requests."""
        if isinstance(message, ReadAheadDone):
            self._read_ahead.on_reply(message.number)
            return
        request = self._unanswered.popleft()
        request.reply = message
        if isinstance(message, ListingReply) and not request.is_abandoned:
            self._add_listing_mismatches(request, message)
        elif isinstance(message, CompareReply) and not message.same and message.size <= BLOCK_BYTES:
            self._add_mismatch(request.record, request.path)

    def _add_listing_mismatches(self, request: _Request, reply: ListingReply) -> None:
        if not reply.missing and not reply.different:
            return
        directory = request.record
        ancestors = () if directory.id == ROOT else (*directory.ancestors, directory.id)
        files = [entry for entry in request.entries if entry.name in reply.different and not _needs_visit(entry)]
        for entry in files:
            record = IntentRecord(entry.id, ancestors, 0, ALL_EXTENTS, entry.links > 1, entry.name)
            self._add_mismatch(record, (*request.path, entry.name))
        if reply.missing or len(reply.different) > sum(S_ISREG(entry.mode) for entry in files):
            self._add_mismatch(directory, request.path)

    def _add_mismatch(self, record: IntentRecord, path: Sequence[bytes]) -> None:
        self.mismatches[record] = None
        if len(self.paths) < MAX_NAMED_PATHS:
            self.paths.add(b"/".join(path))


def _needs_visit(entry: DirEntry) -> bool:
    return S_ISDIR(entry.mode) or entry.size > SMALL_FILE_BYTES


def _wait_for(read: PendingRead) -> Iterator[int]:
    while read.remaining:
        yield 0
