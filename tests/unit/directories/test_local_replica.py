"""Test that a replica that cannot be opened is released, so that its disk can be unmounted and a retry finds it
unlocked.
"""

import os
from pathlib import Path

import pytest

from hasys.directories import control_protocol
from hasys.directories.storage.local_replica import OpenReplica, serial_file_for
from hasys.directories.storage.metadata_file import MetadataFile
from hasys.directories.storage.metadata_writer import MetadataWriter
from hasys.directories.storage.serial_file import SerialFile, Serials
from hasys.model.errors import Refused
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from tests.proofs import proves
from tests.support.directories.manual_loop import ManualLoop
from tests.support.messages import pattern


def test_serials_that_an_earlier_release_has_left_behind_do_not_apply_to_its_new_replica(tmp_path: Path) -> None:
    SerialFile(tmp_path / "directories/shop.serials").store(Serials(70, 900), durable=False)
    assert serial_file_for(tmp_path, "shop").serials == (70, 900)
    (tmp_path / "directories/shop.known").write_text('{"is": "Known", "path": "/srv/data", "left": false}')
    assert serial_file_for(tmp_path, "shop").serials == (0, 0)


@proves("D6")
@pytest.mark.parametrize(
    ("is_missing", "message"),
    [
        pytest.param(True, pattern("directory_replica.metadata_lost"), id="missing"),
        pytest.param(False, pattern("directory_replica.foreign", identity="c/other"), id="foreign"),
    ],
)
def test_unusable_replica_is_released(tmp_path: Path, is_missing: bool, message: str) -> None:
    data, state_dir, loop = tmp_path / "data", tmp_path / "lib", ManualLoop()
    (data / ".hasys").mkdir(parents=True)
    (state_dir / "directories").mkdir(parents=True)
    if is_missing:
        (state_dir / "directories" / "shop.known").touch()
    else:
        directory_fd = os.open(data / ".hasys", os.O_RDONLY)
        metadata_file = MetadataFile(directory_fd, MetadataWriter(loop, pytest.fail))  # type: ignore[arg-type]
        metadata_file.allocate()
        metadata_file.write(ReplicaMetadata("c/other", CopySet({"n1": "1"}, generation=1)), lambda: None)
        loop.run()
        metadata_file.close()
        os.close(directory_fd)
    directories = (control_protocol.Directory("data", str(data)),)
    settings = control_protocol.Settings("c/shop", "shop", "n1", directories, {}, "", "", "", str(state_dir))
    before = os.listdir("/proc/self/fd")
    for _ in range(2):
        with pytest.raises(Refused, match=message):
            OpenReplica(settings, loop, tmp_path / "run", pytest.fail)  # type: ignore[arg-type]
    assert os.listdir("/proc/self/fd") == before
