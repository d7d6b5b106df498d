"""Test records across crashes, with earlier versions, and with damage to both files."""

import errno
import json
import os
import random
from pathlib import Path

import pytest

from hasys.api.client.damage_reporter import DamageReporter
from hasys.config.state import damage_notices, records
from hasys.config.state.damage_notices import Consequence, Notice
from hasys.model.errors import Unavailable
from hasys.v1 import api_pb2, histories_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.damage import flip_bit

LISTING = api_pb2.ListResponse(objects=[pb.Object(group={"metadata": {"name": name}}) for name in ("web", "db")])


@pytest.fixture
def path(tmp_path: Path) -> Path:
    records.write(tmp_path / "state", b'{"web": 1}')
    return tmp_path / "state"


@pytest.mark.parametrize(
    "message",
    [LISTING, histories_pb2.Todo(name="old", join=b"members")],
    ids=lambda message: type(message).__name__,
)
def test_earlier_version_reads_protobuf_record(path: Path, message: api_pb2.ListResponse) -> None:
    records.write(path, message.SerializeToString())
    parsed = type(message).FromString(path.read_bytes())
    parsed.DiscardUnknownFields()
    assert parsed == message


def test_earlier_version_reads_json_record(path: Path) -> None:
    assert json.loads(path.read_bytes()) == {"web": 1}


def test_file_of_earlier_version_prevails_and_gets_a_copy(path: Path) -> None:
    path.write_bytes(b'{"db": 2}')
    assert records.read(path, json.loads, is_writer=True) == {"db": 2}
    assert damage_notices.find([path.parent]) == [Notice(path, Consequence.UNSEALED)]
    path.unlink()
    assert records.read(path, json.loads) == {"db": 2}


def test_write_that_a_crash_interrupted_is_completed(path: Path) -> None:
    behind = records.copy_path(path).read_bytes()
    records.write(path, b'{"web": 2}')
    records.copy_path(path).write_bytes(behind)
    assert records.read(path, json.loads, is_writer=True) == {"web": 2}
    assert damage_notices.find([path.parent]) == []
    path.unlink()
    assert records.read(path, json.loads) == {"web": 2}


def test_older_version_that_was_put_back_is_repaired(path: Path) -> None:
    older = path.read_bytes()
    records.write(path, b'{"web": 2}')
    path.write_bytes(older)
    assert records.read(path, json.loads, is_writer=True) == {"web": 2}
    assert damage_notices.find([path.parent]) == [Notice(path, Consequence.REPAIRED)]


def test_every_flipped_bit_and_every_cut_is_found(path: Path) -> None:
    """A protobuf message stays valid after most of them, so no parser helps."""
    content = LISTING.SerializeToString()
    records.write(path, content)
    data = path.read_bytes()
    flipped = [flip_bit(data, position, bit) for position in range(len(data)) for bit in range(8)]
    for damaged in (*flipped, *(data[:size] for size in range(len(data)) if size != len(content))):
        with pytest.raises(records.Damaged):
            records._verify(damaged, data)


def test_bad_sector_is_repaired(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def read_bytes(file: Path, read=records.read_untrusted) -> bytes:
        if file == path:
            raise OSError(errno.EIO, "bad sector")
        return read(file)

    monkeypatch.setattr(records, "read_untrusted", read_bytes)
    assert records.read(path, json.loads) == {"web": 1}
    assert damage_notices.find([path.parent]) == [Notice(path, Consequence.REPAIRED)]


def test_record_with_two_damaged_files_is_refused_until_it_is_removed(path: Path) -> None:
    for file in (path, records.copy_path(path)):
        file.write_bytes(file.read_bytes().replace(b"1", b"3"))
    with pytest.raises(records.Damaged):
        records.read(path, json.loads)
    assert damage_notices.find([path.parent]) == [Notice(path, Consequence.UNUSABLE)]
    path.unlink()
    assert records.read(path, json.loads) is None
    assert not records.exists(path)


def test_file_from_before_the_first_upgrade_needs_no_notice(tmp_path: Path) -> None:
    (tmp_path / "state").write_bytes(b'{"db": 2}')
    assert records.read(tmp_path / "state", json.loads, is_writer=True) == {"db": 2}
    assert damage_notices.find([tmp_path]) == []


def test_notice_that_another_user_has_planted_does_not_block(path: Path) -> None:
    os.mkfifo(path.with_name(".pipe.damage"))
    path.with_name(".zero.damage").symlink_to("/dev/zero")
    assert damage_notices.find([path.parent]) == []


def test_file_from_before_a_removal_is_refused(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its serial number may be the higher one, and either of the two files may be the one that was put back."""
    monkeypatch.setattr(os, "urandom", random.Random(1).randbytes)
    versions = []
    for content in (b"1", b"2"):
        records.remove(path)
        records.write(path, content)
        versions.append(path.read_bytes())
    for file, copy in (versions, reversed(versions)):
        path.write_bytes(file)
        records.copy_path(path).write_bytes(copy)
        with pytest.raises(records.Damaged):
            records.read(path, json.loads)


def test_removed_record_stays_removed(path: Path) -> None:
    records.remove(path)
    assert records.read(path, json.loads) is None
    assert list(path.parent.iterdir()) == []


@pytest.mark.anyio
@pytest.mark.parametrize(("consequence", "count"), [(Consequence.REPAIRED, 2), (Consequence.UNUSABLE, 1)])
async def test_notice_becomes_an_event_once_there_is_a_leader(path: Path, consequence: Consequence, count: int) -> None:
    events: list[pb.Event] = []
    has_leader = False

    async def send(event: pb.Event) -> None:
        if not has_leader:
            raise Unavailable("no leader")
        events.append(event)

    async def in_thread(function, *arguments):
        return function(*arguments)

    reporter = DamageReporter("n1", send, in_thread)
    damage_notices.leave(path, consequence)
    with pytest.raises(Unavailable):
        await reporter.report_notices([path.parent])
    has_leader = True
    for _ in range(2):
        await reporter.report_notices([path.parent])
    assert [event.reason for event in events] == ["FileDamaged"]
    assert str(path) in events[0].message
    damage_notices.leave(path, consequence)  # Each reader of an unusable file finds the same damage again.
    await reporter.report_notices([path.parent])
    assert len(events) == count
