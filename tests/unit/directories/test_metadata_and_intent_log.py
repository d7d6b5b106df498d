"""Test that the replica metadata and the write-intent log survive a power cut at any byte and have a single owner."""

import errno
import os
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest

from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord, ProgressCounter
from hasys.directories.storage import write_intent_log
from hasys.directories.storage.metadata_file import MetadataFile
from hasys.directories.storage.metadata_writer import MetadataWriter
from hasys.directories.storage.write_intent_log import IntentLogFile
from hasys.model.errors import Refused
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from tests.support.damage import flip_bit
from tests.support.directories.manual_loop import ManualLoop
from tests.support.messages import english, has_message, pattern

A, B, C = (Checkpoint(name, bytes(15) + name) for name in (b"a", b"b", b"c"))
FILE_RECORD = IntentRecord(b"f" * 16, (b"d" * 16, b"e" * 16), 3, 1 << 40, hard_linked=True, name=b"f")
DIRECTORY_RECORD = IntentRecord(b"d" * 16)
END_ENTRY_BYTES = 20


@pytest.fixture
def directory_fd(tmp_path: Path) -> Iterator[int]:
    fd = os.open(tmp_path, os.O_RDONLY)
    yield fd
    os.close(fd)


@pytest.fixture
def loop() -> ManualLoop:
    return ManualLoop()


def make_writer(loop: object) -> MetadataWriter:
    def on_failure(reason: str) -> None:
        raise AssertionError(reason)

    assert isinstance(loop, ManualLoop | EventLoop)
    return MetadataWriter(loop, on_failure)  # type: ignore[arg-type]


def test_metadata_is_read_back_and_torn_write_leaves_previous_version(
    directory_fd: int, loop: ManualLoop, tmp_path: Path
) -> None:
    first, second = (
        ReplicaMetadata("x", CopySet({"n1": "1"}, generation=1)),
        ReplicaMetadata("x", CopySet({"n1": "1"}, generation=2)),
    )
    metadata_file = MetadataFile(directory_fd, make_writer(loop))
    assert not metadata_file.initialized
    metadata_file.allocate()
    confirmed: list[int] = []
    metadata_file.write(first, lambda: confirmed.append(1))
    assert not confirmed
    loop.run()
    metadata_file.write(second, lambda: confirmed.append(2))
    loop.run()
    assert confirmed == [1, 2]
    metadata_file.close()

    reopened = MetadataFile(directory_fd, make_writer(loop))
    assert (reopened.initialized, reopened.metadata) == (True, second)
    reopened.close()
    content = bytearray((tmp_path / "notes").read_bytes())
    for start in (0, 16 << 10):  # The second version is stored in the first slot, twice.
        content[start + 40 : start + 512] = bytes(472)
    (tmp_path / "notes").write_bytes(content)
    reopened = MetadataFile(directory_fd, make_writer(loop))
    assert reopened.metadata == first
    reopened.close()


def test_only_one_process_can_open_the_replica(directory_fd: int, loop: ManualLoop) -> None:
    metadata_file = MetadataFile(directory_fd, make_writer(loop))
    with pytest.raises(Refused, match=pattern("directory_replica.locked")):
        MetadataFile(directory_fd, make_writer(loop))
    metadata_file.close()


def test_no_write_is_confirmed_after_a_disk_failure(directory_fd: int, loop: ManualLoop) -> None:
    events: list[str] = []
    metadata_file = MetadataFile(directory_fd, MetadataWriter(loop, events.append))  # type: ignore[arg-type]
    metadata_file.close()
    metadata_file.write(ReplicaMetadata("x"), lambda: events.append("written"))
    metadata_file.write(ReplicaMetadata("x"), lambda: events.append("written"))
    loop.run()
    assert len(events) == 1
    assert has_message(events[0], "directory_replica.metadata_write_failed")


def make_filled_log(directory_fd: int, loop: ManualLoop) -> IntentLogFile:
    log = IntentLogFile(directory_fd, make_writer(loop))
    for checkpoint, records in ((A, [DIRECTORY_RECORD]), (B, [FILE_RECORD]), (C, [DIRECTORY_RECORD])):
        log.open(checkpoint)
        log.add(records, lambda: None)
        if checkpoint is not C:
            log.mark_durable(checkpoint.name, lambda: None)
    loop.run()
    return log


def test_log_returns_the_records_since_each_checkpoint(directory_fd: int, loop: ManualLoop) -> None:
    make_filled_log(directory_fd, loop).close()
    log = IntentLogFile(directory_fd, make_writer(loop))
    assert log.durable_checkpoints() == [A, B]
    assert set(log.records_since(b"a")) == {DIRECTORY_RECORD, FILE_RECORD}
    assert list(log.records_since(b"c")) == [DIRECTORY_RECORD]
    log.merge(b"b")
    assert (log.durable_checkpoints(), set(log.records_since(b"a"))) == ([A], {DIRECTORY_RECORD, FILE_RECORD})
    log.drop_before(b"c")
    assert (log.durable_checkpoints(), set(log.records_since(b"a"))) == ([], set())
    loop.run()
    log.close()
    log = IntentLogFile(directory_fd, make_writer(loop))
    assert list(log.records_since(b"c")) == [DIRECTORY_RECORD]
    log.clear(lambda: None)
    loop.run()
    assert not list(log.records_since(b"c"))
    log.close()


def test_counters_outlast_compactions_and_are_only_reported_from_an_outdated_log(
    directory_fd: int, loop: ManualLoop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(write_intent_log, "PREALLOCATE_BYTES", 1024)
    log, counters = make_filled_log(directory_fd, loop), {"n2": ProgressCounter(1 << 40, 5), "노드": ProgressCounter(3)}
    log.store_counters(counters, lambda: None)
    for _ in range(100):
        log.add([FILE_RECORD], lambda: None)
        loop.run()
    log.close()
    for lost_writes, expected in ((0, counters), (1, {})):
        reopened = IntentLogFile(directory_fd, make_writer(loop), log.confirmed_serial + lost_writes)
        reopened.close()
        assert (reopened.counters, reopened.counts_at_open) == (expected, {"n2": 1 << 40, "노드": 3})


def test_records_are_confirmed_in_order_once_durable(directory_fd: int, loop: ManualLoop) -> None:
    log = IntentLogFile(directory_fd, make_writer(loop))
    confirmed: list[int] = []
    log.add([DIRECTORY_RECORD], lambda: confirmed.append(0))
    assert confirmed == [0]  # There is no segment to record it in.
    log.open(A)
    for number in (1, 2, 3):
        log.add([DIRECTORY_RECORD], lambda number=number: confirmed.append(number))  # type: ignore[misc]
    assert confirmed == [0]
    assert len(loop.pending) == 1  # One sync covers the first record, and another covers all the rest.
    loop.run()
    assert confirmed == [0, 1, 2, 3]
    log.close()


def test_power_cut_at_any_byte_loses_only_unconfirmed_records(
    directory_fd: int, loop: ManualLoop, tmp_path: Path
) -> None:
    log = make_filled_log(directory_fd, loop)
    before, serial = log._end, log.confirmed_serial
    log.add([FILE_RECORD], lambda: None)
    loop.run()
    after = log._end
    log.close()
    content = (tmp_path / "lists").read_bytes()
    for offset in range(before, after):
        (tmp_path / "lists").write_bytes(content[:offset] + bytes(len(content) - offset))
        log = IntentLogFile(directory_fd, make_writer(loop), serial)
        assert (log.is_damaged, log.durable_checkpoints()) == (False, [A, B])
        is_whole = offset >= after - END_ENTRY_BYTES
        assert set(log.records_since(b"c")) == {DIRECTORY_RECORD, *[FILE_RECORD] * is_whole}
        log.mark_durable(b"c", lambda: None)
        loop.run()
        log.close()
        log = IntentLogFile(directory_fd, make_writer(loop))
        assert log.durable_checkpoints() == [A, B, C]
        log.close()


@pytest.mark.parametrize("knows_serial", [False, True])
def test_flipped_bit_in_any_byte_of_the_log_hides_no_record(
    directory_fd: int, loop: ManualLoop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, knows_serial: bool
) -> None:
    monkeypatch.setattr(write_intent_log, "PREALLOCATE_BYTES", 1024)
    monkeypatch.setattr(os, "fsync", lambda _: None)
    log = make_filled_log(directory_fd, loop)
    log.add([FILE_RECORD], lambda: None)
    loop.run()
    log.close()
    content, end, serial = (tmp_path / "lists").read_bytes(), log._end, log.confirmed_serial * knows_serial
    for offset in range(end + 2 * END_ENTRY_BYTES):
        with (tmp_path / "lists").open("r+b") as file:
            file.write(flip_bit(content, offset, offset % 8))
        log = IntentLogFile(directory_fd, make_writer(loop), serial)
        log.close()
        assert log.is_damaged == (offset < (end if knows_serial else end - END_ENTRY_BYTES)), offset
        assert log.durable_checkpoints() == ([] if log.is_damaged else [A, B])
        assert log.is_damaged or set(log.records_since(b"c")) == {DIRECTORY_RECORD, FILE_RECORD}


def test_damaged_log_stays_damaged_until_it_is_written_again(
    directory_fd: int, loop: ManualLoop, tmp_path: Path
) -> None:
    make_filled_log(directory_fd, loop).close()
    (tmp_path / "lists").write_bytes(flip_bit((tmp_path / "lists").read_bytes(), 100))
    IntentLogFile(directory_fd, make_writer(loop)).close()
    log = IntentLogFile(directory_fd, make_writer(loop), 50)
    assert log.is_damaged
    log.open(C)
    log.mark_durable(C.name, lambda: None)
    loop.run()
    log.close()
    log = IntentLogFile(directory_fd, make_writer(loop), 51)
    log.close()
    assert (log.is_damaged, log.durable_checkpoints(), list(log.records_since(b"c"))) == (False, [C], [])


@pytest.mark.parametrize("tail", [b"", b"\1"])
def test_log_of_an_earlier_release_counts_only_if_it_is_read_to_its_end(
    directory_fd: int, loop: ManualLoop, tmp_path: Path, tail: bytes
) -> None:
    entries = ((write_intent_log.OPEN, A.max_id + A.name), (write_intent_log.DURABLE, A.name))
    content = b"".join(write_intent_log._encode_entry(*entry) for entry in entries)
    (tmp_path / "lists").write_bytes(content + bytes(30) + tail)
    log = IntentLogFile(directory_fd, make_writer(loop))
    log.close()
    assert (log.is_damaged, log.durable_checkpoints()) == ((True, []) if tail else (False, [A]))


def test_flipped_bit_in_any_byte_of_the_metadata_brings_no_older_version_back(
    directory_fd: int, loop: ManualLoop, tmp_path: Path
) -> None:
    metadata_file = MetadataFile(directory_fd, make_writer(loop))
    metadata_file.allocate()
    for metadata in (ReplicaMetadata("x"), newest := ReplicaMetadata("x", joining=True)):
        metadata_file.write(metadata, lambda: None)
    loop.run()
    metadata_file.close()
    content, reported = (tmp_path / "notes").read_bytes(), 0
    size = len(content[: 16 << 10].rstrip(b"\0"))
    for offset in (start + offset for start in range(0, len(content), 16 << 10) for offset in range(size + 2)):
        with (tmp_path / "notes").open("r+b") as file:
            file.write(flip_bit(content, offset, offset % 8))
        metadata_file = MetadataFile(directory_fd, make_writer(loop), min_serial=2)
        metadata_file.close()
        assert metadata_file.metadata == newest, offset
        reported += metadata_file.has_lost_copy
    assert reported == 2 * size


def test_log_file_stays_small_over_time(
    directory_fd: int, loop: ManualLoop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(write_intent_log, "PREALLOCATE_BYTES", 4096)
    log = make_filled_log(directory_fd, loop)
    confirmed: list[int] = []
    for number in range(300):
        log.add([IntentRecord(number.to_bytes(16, "big"))], lambda number=number: confirmed.append(number))  # type: ignore[misc]
        if number % 10 == 0:
            log.open(Checkpoint(b"%d" % number, bytes(16)))
            log.mark_durable(b"%d" % number, lambda: None)
            log.drop_before(b"%d" % number)
            loop.run()
    loop.run()
    assert confirmed == list(range(300))
    last = set(log.records_since(b"290"))
    log.close()
    assert (tmp_path / "lists").stat().st_size < 4 * 4096
    log = IntentLogFile(directory_fd, make_writer(loop))
    assert set(log.records_since(b"290")) == last == {IntentRecord(n.to_bytes(16, "big")) for n in range(291, 300)}
    log.close()


def test_log_uses_its_preallocated_space_on_a_full_disk(
    directory_fd: int, loop: ManualLoop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(write_intent_log, "PREALLOCATE_BYTES", 4096)
    log = make_filled_log(directory_fd, loop)
    write, full_size = os.pwrite, (tmp_path / "lists").stat().st_size

    def pwrite(fd: int, data: bytes | memoryview, offset: int) -> int:
        """Write only the part that fits into the current size of the file."""
        rest = memoryview(data)[: max(0, os.fstat(fd).st_size - offset)]
        if not rest:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(fd, rest, offset)

    monkeypatch.setattr(os, "pwrite", pwrite)
    confirmed: list[int] = []
    log._size = 1 << 20  # This makes the file due for a rewrite.
    for number in range(20):
        log.add([IntentRecord(number.to_bytes(16, "big"))], lambda number=number: confirmed.append(number))  # type: ignore[misc]
        loop.run()
    log.close()
    assert confirmed == list(range(20))
    assert (tmp_path / "lists").stat().st_size == full_size
    assert os.listdir(tmp_path) == ["lists"]
    log = IntentLogFile(directory_fd, make_writer(loop))
    assert set(log.records_since(b"c")) == {DIRECTORY_RECORD, *(IntentRecord(n.to_bytes(16, "big")) for n in range(20))}
    log.close()


def test_partly_written_record_on_a_full_disk_is_not_confirmed(
    directory_fd: int, monkeypatch: pytest.MonkeyPatch, loop: ManualLoop
) -> None:
    events: list[str] = []
    log = IntentLogFile(directory_fd, MetadataWriter(loop, events.append))  # type: ignore[arg-type]
    log.open(A)
    loop.run()
    write_sizes = iter((5,))

    def pwrite(fd: int, data: bytes | memoryview, offset: int) -> int:
        if (written := next(write_sizes, 0)) == 0:
            raise OSError(errno.ENOSPC, "No space left on device")
        return written

    monkeypatch.setattr(os, "pwrite", pwrite)
    log.add([FILE_RECORD], lambda: events.append("answered"))
    loop.run()
    assert events == [english("directory_replica.metadata_write_failed", output="No space left on device")]
    log.close()


def test_log_that_is_due_for_a_rewrite_continues_without_a_free_inode(directory_fd: int, loop: ManualLoop) -> None:
    log, confirmed = make_filled_log(directory_fd, loop), []
    log._size = 1 << 30
    with mock.patch("os.open", side_effect=OSError(errno.ENOSPC, "No space left on device")) as open_file:
        log.add([IntentRecord(bytes(16))], lambda: confirmed.append(True))
        loop.run()
    log.close()
    assert (open_file.call_count, confirmed) == (1, [True])
