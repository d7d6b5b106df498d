"""Test a receiver in isolation with its own disk."""

import random
from collections.abc import Callable

import pytest

from hasys.directories.protocol.changes import ROOT, Created, Removed
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord, LocalReplica
from hasys.directories.protocol.messages import (
    Applied,
    ApplyFailed,
    CheckpointDurable,
    Hello,
    HelloReply,
    IntentRecords,
    Message,
    StaleGeneration,
    StartCheckpoint,
    StartResync,
)
from hasys.directories.protocol.receiver import Receiver
from hasys.directories.protocol.wire import FrameDecoder
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from tests.sim.directories.filesystem import Disk, FakeObjectStore
from tests.sim.directories.metadata import FakeMetadataFiles, MetadataDirectory
from tests.support.messages import english

COPY_SET = CopySet({"n1": "a"}, "n1", 1, 3, 5, "line")


class _FakeLink:
    def __init__(self) -> None:
        self.sent: list[Message] = []
        self.close_reason = ""
        self._decoder = FrameDecoder()

    def send(self, parts: tuple[bytes, ...]) -> None:
        self.sent += [message for _, message in self._decoder.feed(b"".join(parts))]

    def backlog(self) -> int:
        return 0

    def close(self, reason: str) -> None:
        self.close_reason = reason


def _receiver(
    later: Callable[[float, Callable[[], None]], None], min_generation: int = 0
) -> tuple[Receiver, _FakeLink, MetadataDirectory]:
    rng, link = random.Random(1), _FakeLink()
    metadata_dir = MetadataDirectory(rng)
    metadata_dir.apply("notes", ReplicaMetadata("shop", floor=min_generation))
    metadata_files = FakeMetadataFiles(metadata_dir, later)
    receiver = Receiver(
        LocalReplica("n2", "b", FakeObjectStore(Disk(rng), later), metadata_files, metadata_files), lambda reason: None
    )
    receiver.on_connected(link)
    return receiver, link, metadata_dir


def test_thousands_of_queued_records_are_processed_when_disk_completes_inline() -> None:
    pending: list[Callable[[], None]] = []
    receiver, link, _ = _receiver(
        lambda seconds, callback: pending.append(callback) if len(pending) < 1 else callback()
    )
    receiver.on_message(link, 0, Hello("shop", COPY_SET, ()))
    receiver.on_message(link, 0, StartResync(full=True, back_up=False))
    for _ in range(5000):
        receiver.on_message(link, 0, IntentRecords((IntentRecord(ROOT),)))
    receiver.on_message(link, 1, Created(ROOT, b"f", b"1" * 16, 0o100644, 0, 0, 1))
    assert link.sent == []
    pending[0]()
    assert isinstance(link.sent[0], HelloReply)
    assert link.sent[-1] == Applied()


def test_primary_with_stale_generation_is_rejected() -> None:
    receiver, link, _ = _receiver(lambda seconds, callback: callback(), min_generation=6)
    receiver.on_message(link, 0, Hello("shop", COPY_SET, ()))
    assert link.sent == [StaleGeneration(6)]


def test_primary_of_other_directories_is_rejected() -> None:
    receiver, link, _ = _receiver(lambda seconds, callback: callback())
    receiver.on_message(link, 0, Hello("mail", COPY_SET, ()))
    assert (link.sent, link.close_reason) == ([], english("directory_replica.identity_mismatch"))


def test_replica_is_marked_inconsistent_before_resync_changes_anything() -> None:
    pending: list[Callable[[], None]] = []
    receiver, link, metadata_dir = _receiver(lambda seconds, callback: pending.append(callback))
    receiver.on_message(link, 0, Hello("shop", COPY_SET, ()))
    pending.pop(0)()
    receiver.on_message(link, 0, StartResync(full=False, back_up=False))
    receiver.on_message(link, 1, Created(ROOT, b"f", b"1" * 16, 0o100644, 0, 0, 1))
    objects = receiver.replica.objects
    assert objects.entries(ROOT) == []
    pending.pop(0)()
    assert metadata_dir.durable.metadata.joining
    assert [entry.name for entry in objects.entries(ROOT)] == [b"f"]


@pytest.mark.parametrize(("members", "has_diverged"), [({"n2": "b"}, True), ({"n1": "a", "n2": "b"}, False)])
def test_former_primary_that_wrote_alone_leaves_the_timeline(members: dict[str, str], has_diverged: bool) -> None:
    receiver, link, metadata_dir = _receiver(lambda seconds, callback: callback())
    reported: list[str] = []
    receiver.on_divergence = reported.append
    former = ReplicaMetadata("shop", CopySet(members, "n2", 1, 2, 4, "line", kept=True), "line")
    receiver.replica.metadata_store.write(former, lambda: None)
    receiver.on_message(link, 0, Hello("shop", COPY_SET, ()))
    receiver.on_message(link, 0, StartResync(full=False, back_up=False))
    assert reported == ["n1"] * has_diverged
    assert metadata_dir.durable.metadata.line == ("" if has_diverged else "line")


def test_resync_does_not_finish_until_primary_has_seen_all_failures() -> None:
    receiver, link, metadata_dir = _receiver(lambda seconds, callback: callback())
    receiver.on_message(link, 0, Hello("shop", COPY_SET, ()))
    receiver.on_message(link, 0, StartResync(full=False, back_up=False))
    receiver.on_message(link, 1, Removed(ROOT, b"f", b"1" * 16))
    assert isinstance(link.sent[-1], ApplyFailed)
    for failures in (0, 1):
        receiver.on_message(link, 2, StartCheckpoint(Checkpoint(b"list", ROOT), resync_failures=failures))
        assert metadata_dir.durable.metadata.joining == (not failures)
        assert (CheckpointDurable(b"list") in link.sent) == bool(failures)
