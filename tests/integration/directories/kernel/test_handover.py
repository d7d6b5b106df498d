"""Test with real workers that a handover writes back the replicated data, and only that."""

import os
import shutil
from pathlib import Path

import pytest

from hasys.directories import control_protocol, native
from hasys.directories.storage.standby_read_only_mount import open_underlying_directory
from hasys.lab.shell import run
from tests.support.directories.environment import NEVER_DROPPED, create_environment, snapshot_tree, wait_until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
DATA = b"data" * 5000
EARLIER_FILES = ["cut", "punched", "zeroed", "patched", "emptied", "linked", "moved", "removed", "owned"]
CHANGES = """
cd "$0"
truncate -s 100 cut; truncate -s 9000 cut
fallocate --punch-hole -o 10 -l 100 punched; fallocate --zero-range -o 10 -l 100 zeroed
echo new | dd of=patched bs=1 seek=5000 conv=notrunc; echo new >emptied
ln linked other; echo new >>linked; rm linked removed
mkdir folder; mv moved folder; echo new >folder/new; ln -s moved folder/link; mkfifo folder/pipe
chown 7:7 owned; chmod 600 owned; touch -d 2020-01-01 owned
echo new >upload.part; mv upload.part upload
"""


def test_stop_writes_back_open_files_after_a_file_has_left_replication(tmp_path: Path) -> None:
    directories = {"data": {"exclude": ("*.part",)}}
    with create_environment(tmp_path, directories=directories, write_back=("data",), **NEVER_DROPPED) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        (n1.path / "upload").write_bytes(DATA)
        (n1.path / "upload").rename(n1.path / "upload.part")
        with (n1.path / "upload.part").open("rb"), (n1.path / "busy").open("wb", buffering=0) as file:
            file.write(b"unsynced")
            n1.send(control_protocol.Stop())
            wait_until(lambda: "in use" in n1.state.trouble, "the unmount fails", n1)
            assert (n2.path / "busy").read_bytes() == b"unsynced"


@pytest.mark.parametrize("write_back", [(), ("data",)], ids=["write-through", "write-back"])
@pytest.mark.parametrize(("kind", "megabytes"), [("ext4", 40), ("xfs", 300)])
def test_stop_makes_every_change_durable_without_waiting_for_unrelated_data(
    tmp_path: Path, kind: str, megabytes: int, write_back: tuple[str, ...]
) -> None:
    if shutil.which(f"mkfs.{kind}") is None:
        pytest.skip(f"mkfs.{kind} is not installed")
    directories = {"data": {"exclude": ("*.part",)}}
    with create_environment(tmp_path, directories=directories, write_back=write_back, **NEVER_DROPPED) as env:
        n1, n2 = env.nodes
        for node in env.nodes:
            node.create_disk(megabytes, kind)
        for name in EARLIER_FILES:
            (n1.path / name).write_bytes(DATA)
        env.start()
        env.wait_in_sync(n1, n2)
        n1.stop()
        n1.start()  # The first sync of this worker must be selective too.
        roots = [open_underlying_directory(str(node.path))[0] for node in env.nodes]
        n2.promote()
        run("sh", "-ec", CHANGES, str(n2.path))
        expected = snapshot_tree(n2.path)
        for root in roots:
            Path(f"/proc/self/fd/{root}/backup.part").write_bytes(DATA)
            os.close(root)
        n2.stop()
        for node in env.nodes:
            node.lose_power()
        for node in env.nodes:
            backup = node.path / "backup.part"
            assert native.DISABLED_REASON or not backup.exists() or backup.read_bytes() != DATA
            backup.unlink(missing_ok=True)
            assert snapshot_tree(node.path) == expected
