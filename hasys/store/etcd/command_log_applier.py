"""Replay the log that etcd holds into the state machine. The module does no I/O.

Each entry holds one or more commands and has its own key, so that no entry is lost when etcd compacts its history. The
transaction that writes an entry also writes the key ``last``. etcd counts those writes, and the count is the entry's
position in the log. Every member therefore sees the same order and detects a missing entry.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hasys.model.coded_messages import msg
from hasys.store.etcd.keys import KeyLayout, LogCorrupt, SnapshotManifest, unpack_commands
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.interfaces import ApplyResult, StateMachine


@dataclass(frozen=True, slots=True)
class LoadedLog:
    """The contents of the log in etcd at one revision."""

    revision: int
    snapshot: SnapshotManifest
    state: bytes
    entry_count: int
    """The number of entries that were ever written."""
    log: Sequence[pb.KeyValue]
    """The keys of the entries and of their parts."""


class LogReplayer:
    """Applies commands in order, and tracks the keys that the next snapshot makes obsolete."""

    def __init__(self, keys: KeyLayout, machine: StateMachine) -> None:
        self._keys, self._machine = keys, machine
        self.revision = 0
        """The etcd revision up to which all changes are applied."""
        self.applied_index = self.entry_count = 0
        """The index of the last applied command, and the position of its entry in the log."""
        self.retained: list[tuple[int, bytes, int]] = []
        """The revision, key and size of each entry and part since the last snapshot."""
        self.retained_bytes = 0
        """The total size of the retained values."""
        self._parts: dict[bytes, dict[bytes, bytes]] = {}
        self._pending_entry: pb.KeyValue | None = None

    def load(self, loaded: LoadedLog) -> Iterator[tuple[str, list[ApplyResult]]]:
        """Catch up with the loaded log, and yield the name and results of each newly applied entry.

        Raises :class:`LogCorrupt`.
        """
        snapshot = loaded.snapshot
        applied_count = self.entry_count
        if loaded.revision < self.revision or loaded.entry_count < applied_count:
            raise LogCorrupt(
                msg(
                    "etcd_log.entries_rolled_back",
                    "etcd was rolled back to {count} changes; this member applied {applied}",
                    count=loaded.entry_count,
                    applied=applied_count,
                )
            )
        if snapshot.count > applied_count or (snapshot.id and not self.revision):
            self._machine.restore(snapshot.index, loaded.state)
            self.applied_index, self.entry_count = snapshot.index, snapshot.count
        self.retained, self.retained_bytes, self._pending_entry = [], 0, None
        self._parts.clear()
        entries = sorted(loaded.log, key=lambda kv: (kv.mod_revision, kv.key))
        after_snapshot = sum(
            kv.key.startswith(self._keys.entry) and kv.mod_revision > snapshot.revision for kv in entries
        )
        if snapshot.count + after_snapshot != loaded.entry_count:
            raise LogCorrupt(
                msg(
                    "etcd_log.entries_missing",
                    "etcd has {found} changes after the first {count}, of {total} in total",
                    found=after_snapshot,
                    count=snapshot.count,
                    total=loaded.entry_count,
                )
            )
        position = snapshot.count
        for kv in entries:
            self._track_key_for_compaction(kv)
            if not kv.key.startswith(self._keys.entry):
                self._buffer_entry_part(kv)
            elif kv.mod_revision > snapshot.revision:
                position += 1
                if position > self.entry_count:
                    yield self._apply_entry(kv, position)
        self.revision = loaded.revision

    def apply_event(self, kv: pb.KeyValue) -> tuple[str, list[ApplyResult]] | None:
        """Process one watch event. If it completes an entry, return the entry's name and results.

        Raises :class:`LogCorrupt`.
        """
        if kv.mod_revision <= self.revision:
            return None
        keys = self._keys
        if kv.key.startswith(keys.entry):
            self._pending_entry = kv
            return None
        result = None
        if kv.key == keys.last:
            if (
                self._pending_entry is None
                or self._pending_entry.mod_revision != kv.mod_revision
                or kv.version != self.entry_count + 1
            ):
                raise LogCorrupt(
                    msg(
                        "etcd_log.entry_out_of_order",
                        "etcd sent change {number} after {previous}",
                        number=kv.version,
                        previous=self.entry_count,
                    )
                )
            self._track_key_for_compaction(self._pending_entry)
            result = self._apply_entry(self._pending_entry, kv.version)
            self._pending_entry = None
        elif kv.key.startswith(keys.part):
            self._track_key_for_compaction(kv)
            self._buffer_entry_part(kv)
        elif kv.key == keys.snapshot:
            self.forget_keys_up_to_revision(SnapshotManifest.decode(kv.value).revision)
        self.revision = kv.mod_revision
        return result

    def forget_keys_up_to_revision(self, revision: int) -> None:
        """Stop tracking the keys up to ``revision``, which a snapshot now covers."""
        self.retained = [item for item in self.retained if item[0] > revision]
        self.retained_bytes = sum(size for *_, size in self.retained)

    def _track_key_for_compaction(self, kv: pb.KeyValue) -> None:
        self.retained.append((kv.mod_revision, kv.key, len(kv.value)))
        self.retained_bytes += len(kv.value)

    def _buffer_entry_part(self, kv: pb.KeyValue) -> None:
        name, _, number = kv.key[len(self._keys.part) :].partition(b"/")
        self._parts.setdefault(name, {})[number] = kv.value

    def _apply_entry(self, kv: pb.KeyValue, position: int) -> tuple[str, list[ApplyResult]]:
        name = kv.key[len(self._keys.entry) :]
        parts = self._parts.pop(name, {})
        results = []
        for command in unpack_commands(b"".join(parts[number] for number in sorted(parts)) + kv.value):
            results.append(ApplyResult(self.applied_index + 1, self._machine.apply(self.applied_index + 1, command)))
            self.applied_index += 1
        self.entry_count = position
        return name.decode(), results
