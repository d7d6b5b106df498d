"""Test on a real file system that a record which was reported as written survives a power cut."""

import os
from contextlib import closing, contextmanager

import pytest

from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord
from hasys.directories.storage.metadata_writer import MetadataWriter
from hasys.directories.storage.write_intent_log import IntentLogFile
from hasys.util.files import replace_file
from tests.support.directories.manual_loop import ManualLoop
from tests.support.volatile_disk import VolatileDisk

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root to mount a file system")]


@pytest.fixture
def disk(tmp_path):
    created = VolatileDisk(tmp_path / "disk", tmp_path / "image")
    yield created
    created.unmount()


@contextmanager
def intent_log(disk, loop):
    fd = os.open(disk.path, os.O_RDONLY)
    try:
        with closing(IntentLogFile(fd, MetadataWriter(loop, pytest.fail))) as log:
            yield log
    finally:
        os.close(fd)


def test_confirmed_write_intent_survives(disk):
    """Otherwise a resync would skip a file that differs between the replicas."""
    loop, record, confirmed = ManualLoop(), IntentRecord(b"d" * 16), []
    with intent_log(disk, loop) as log:
        log.open(Checkpoint(b"a", bytes(16)))
        log.add([record], lambda: confirmed.append(record))
        loop.run()
    with disk.power_cut():
        pass
    with intent_log(disk, loop) as log:
        assert list(log.records_since(b"a")) == confirmed == [record]


def test_replaced_file_survives(disk):
    for content in (b"first", b"second"):
        replace_file(disk.path / "state", content)
        with disk.power_cut():
            pass
        assert (disk.path / "state").read_bytes() == content
