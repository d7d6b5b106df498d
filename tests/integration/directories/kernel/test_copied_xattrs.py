"""Test files that were copied together with the extended attributes of hasys, as ``cp -a`` and backups do."""

import os
import subprocess
from pathlib import Path

import pytest

from hasys.directories.storage import standby_read_only_mount
from hasys.directories.storage.local_replica import mark_replica_unmanaged
from hasys.model.in_sync_set import CopySet
from hasys.resources.systemd_unit.upgrades import record
from tests.proofs import proves
from tests.support.directories.environment import GROUP, create_environment

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


@proves("D2", "D6")
def test_files_copied_while_the_group_was_deleted_are_replicated(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        env.init_replica_set()
        n1.start()
        n2.start()
        n1.promote()
        (n1.path / "tree/deep").mkdir(parents=True)
        (n1.path / "tree/deep/file").write_text("first")
        env.assert_identical()
        n1.stop()
        n2.stop()
        for node in env.nodes:
            standby_read_only_mount.unmount(str(node.path))
            assert node.settings is not None
            mark_replica_unmanaged(Path(node.settings.data_dir), node.run_dir, GROUP, [str(node.path)])
        subprocess.run(["cp", "-a", n1.path / "tree", n1.path / "again"], check=True)
        (n1.path / "again/deep/file").write_text("second")
        env.store.replica_set = CopySet(generation=env.store.replica_set.generation + 1)
        env.init_replica_set()
        n1.start()
        n2.start()
        n1.promote()
        assert {"again/deep/file", "tree/deep/file"} <= env.assert_identical().keys()


def test_record_of_package_versions_reaches_a_replica_that_was_off(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        n2.stop()
        os.setxattr(n1.path, record.ATTRIBUTE, b"versions")
        env.wait_in_sync(n1)
        n2.start()
        env.wait_in_sync(n1, n2)
        env.assert_identical()
        assert os.getxattr(n2.path, record.ATTRIBUTE) == b"versions"
