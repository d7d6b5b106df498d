"""Test that a primary waits for a disk that is slow but makes progress."""

import os
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from hasys.directories.protocol.connected_replica_state import ReplicationLimits
from hasys.lab.shell import run
from tests.support.directories.environment import create_environment
from tests.support.lab.faults.machines import AdjustableDisk

pytestmark = [pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root"), pytest.mark.deep]


def test_fsync_that_takes_longer_than_the_disk_timeout_succeeds(tmp_path: Path) -> None:
    images, timeout = tmp_path / "images", ReplicationLimits().disk_timeout
    images.mkdir()
    run("mount", "--bind", str(images), str(images))
    with ExitStack() as cleanup, create_environment(tmp_path) as env:
        cleanup.callback(run, "umount", "--lazy", str(images))
        n1, n2 = env.nodes
        disk = AdjustableDisk(n1.path, images / "n1.ext4")
        cleanup.callback(disk.stop_server)
        env.start()
        env.wait_in_sync(n1, n2)
        with (n1.path / "dump").open("wb") as file:
            disk.set_speed(bytes_per_second=1 << 20)
            file.write(os.urandom(int(timeout + 5) << 20))
            began = time.monotonic()
            os.fsync(file.fileno())
        assert time.monotonic() - began > timeout
        disk.set_speed()
        assert set(env.assert_identical()) == {"dump"}
