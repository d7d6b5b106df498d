"""Find the few entries of a large directory that may differ, when the change map does not know them.

That is the case for the directories that a failed primary was changing. Threads on both nodes compute a fingerprint of
each entry, which costs far less than two listings. They read at no defined point of the change stream, so equal
fingerprints prove something only for a name that has not changed since. The change map supplies the other names.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from functools import partial

from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.messages import CompareEntries, EntriesReply, ToReceiver
from hasys.directories.protocol.name_snapshots import NameSnapshots
from hasys.directories.protocol.storage_interfaces import FINGERPRINT_BYTES, Fingerprints, ObjectStore

MIN_FILTERED_NAMES = 128
"""A smaller directory is simply listed."""
NAMES_PER_FILTER_STEP = 2048
MAX_FILTER_STEPS = 8
"""The number of requests for one directory that are being computed or wait for their reply."""
MAX_SURPLUS_FACTOR = 4
"""A receiver gives up if it has this many times more names in a range, because they might not fit into a reply."""


class EntryFilter:
    """Compares the entries of one directory, which both replicas have listed ahead."""

    def __init__(
        self,
        objects: ObjectStore,
        send: Callable[[ToReceiver], None],
        directory: ObjectId,
        names: Sequence[bytes],
        is_needed: Callable[[ObjectId], bool],
        on_done: Callable[[set[bytes] | None], None],
    ) -> None:
        """Prepare the comparison of ``names``, which are in ascending order.

        ``is_needed`` selects the objects that the resync must visit even if their entries are equal. ``on_done`` gets
        their names and those that may differ, or None if the directory has to be listed after all.
        """
        self._objects = objects
        self._send = send
        self._directory = directory
        self._names = names
        self._is_needed = is_needed
        self._on_done = on_done
        self._found: set[bytes] = set()
        self._next_index = 0
        self._running = 0
        self._has_failed = False

    def start(self) -> None:
        """Start the first steps. Each reply starts another one."""
        self._running += 1
        self._on_step_done()

    def _on_step_done(self) -> None:
        while self._running <= MAX_FILTER_STEPS and self._next_index < len(self._names) and not self._has_failed:
            index = self._next_index
            self._next_index, self._running = index + NAMES_PER_FILTER_STEP, self._running + 1
            names = self._names[index : self._next_index]
            self._objects.fingerprint_entries(self._directory, names, partial(self._on_computed, index, names))
        self._running -= 1
        if not self._running:
            self._on_done(None if self._has_failed else self._found)

    def _on_computed(self, index: int, names: Sequence[bytes], entries: Fingerprints | None) -> None:
        if entries is None:
            self._has_failed = True
            return self._on_step_done()
        self._found.update(name for name, (id, _) in zip(names, entries, strict=True) if not id or self._is_needed(id))
        after = self._names[index - 1] if index else b""
        last = names[-1] if index + len(names) < len(self._names) else None
        fingerprints = b"".join([fingerprint for _, fingerprint in entries])
        return self._send(CompareEntries(self._directory, index, after, last, fingerprints))

    def on_reply(self, message: EntriesReply) -> None:
        """Collect the names that one range has on only one side, or with another fingerprint."""
        self._has_failed |= message.has_failed
        self._found.update(message.surplus, (self._names[index] for index in message.unmatched))
        self._on_step_done()


def compare_entries(
    objects: ObjectStore, snapshots: NameSnapshots, request: CompareEntries, reply: Callable[[EntriesReply], None]
) -> None:
    """Start a comparison on the receiver. Later messages do not wait for it."""
    snapshot, failure = snapshots.open.get(request.directory), EntriesReply(request.directory, (), (), has_failed=True)
    if snapshot is None or snapshot.names is None:
        return reply(failure)
    end = None if request.last is None else bisect_right(snapshot.names, request.last)
    names = snapshot.names[bisect_right(snapshot.names, request.after) : end]
    if len(names) > MAX_SURPLUS_FACTOR * NAMES_PER_FILTER_STEP:
        return reply(failure)

    def on_computed(entries: Fingerprints | None) -> None:
        if entries is None:
            return reply(failure)
        data = request.fingerprints
        theirs = [data[start : start + FINGERPRINT_BYTES] for start in range(0, len(data), FINGERPRINT_BYTES)]
        shared = {fingerprint for id, fingerprint in entries if id}.intersection(theirs)
        unmatched = [index for index, fingerprint in enumerate(theirs, request.index) if fingerprint not in shared]
        surplus = [name for name, (_, fingerprint) in zip(names, entries, strict=True) if fingerprint not in shared]
        return reply(EntriesReply(request.directory, tuple(unmatched), tuple(surplus)))

    return objects.fingerprint_entries(request.directory, names, on_computed)
