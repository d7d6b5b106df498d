"""Test that the files of hasys can be written on a real file system that another program keeps full."""

import json
import os
import shutil
import subprocess
from contextlib import closing, suppress

import pytest

from hasys.guard import worker_thread
from hasys.store.log.file_operations import LogDirectory, replace_atomically
from hasys.util import disk_reserve
from hasys.util.files import ensure_private_directory, replace_file
from tests.support.volatile_disk import shut_down

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")

RESERVE_BYTES = 6 << 20


@pytest.fixture
def data(tmp_path):
    """A data directory with a reserve, on its own ext4."""
    image, point = tmp_path / "image", tmp_path / "disk"
    point.mkdir()
    subprocess.run(["mkfs.ext4", "-qF", "-b", "4096", "-N", "128", image, "64M"], check=True)
    subprocess.run(["mount", "-o", "loop", image, point], check=True)
    try:
        ensure_private_directory(point / "data")
        disk_reserve.replenish(point / "data", RESERVE_BYTES)
        yield point / "data"
    finally:
        subprocess.run(["umount", "-l", point], check=True)


def fill(data):
    """Take every free block and inode."""
    filler = data.parent / "filler"
    filler.mkdir(exist_ok=True)
    with (filler / "log").open("ab") as log:
        with suppress(OSError):
            for number in range(128):
                (filler / str(number)).touch()
        for exponent in (*range(26, 11, -1), 12):
            with suppress(OSError):
                os.posix_fallocate(log.fileno(), os.fstat(log.fileno()).st_size, 1 << exponent)
    with pytest.raises(OSError, match="No space"):
        (filler / "control").write_bytes(b"x")


def reserved_bytes(data):
    return (data / disk_reserve.DIRECTORY / "blocks").stat().st_size


def test_records_can_be_replaced_more_often_than_the_reserve_has_inodes(data):
    for number in range(disk_reserve.RESERVED_INODES + 2):
        fill(data)
        worker_thread.save(data / "gateway", {"number": number})
        assert json.loads((data / "gateway").read_bytes()) == {"number": number}
    assert reserved_bytes(data) > RESERVE_BYTES - (256 << 10)


def test_log_continues_but_leaves_space_for_the_records(data):
    with closing(LogDirectory(data)) as log:
        for _ in range(6):
            fill(data)
            log.check_writable()
            replace_atomically(log, "journal", bytes(500_000))
            log.append("journal", b"x" * 10_000)
            log.sync("journal")
        assert log.read("journal") == bytes(500_000) + b"x" * 10_000
        with pytest.raises(OSError, match="No space"):
            log.append("journal", bytes(3 << 20))
    fill(data)
    ensure_private_directory(data / "directories")
    replace_file(data / "directories" / "web.known", b"yes")
    assert (data / "directories" / "web.known").read_bytes() == b"yes"
    shutil.rmtree(data.parent / "filler")
    disk_reserve.replenish(data, RESERVE_BYTES)
    assert reserved_bytes(data) == RESERVE_BYTES


def test_reserve_in_a_directory_of_another_user_is_not_touched(data):
    fill(data)
    os.chown(data, 1, 1)
    with pytest.raises(OSError, match="No space"):
        replace_file(data / "file", b"x")


def test_write_to_a_dead_disk_is_known_to_have_changed_nothing(data):
    shut_down(data.parent)
    with pytest.raises(worker_thread.WriteRejected):
        worker_thread.save(data / "gateway", {})
