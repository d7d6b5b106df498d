"""Test the layers that make a secondary's directories writable while dpkg runs. This process stands in for dpkg."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from hasys.directories import control_protocol
from hasys.directories.storage import standby_read_only_mount
from tests.support.directories.environment import create_environment, wait_until
from tests.support.directories.package_upgrade import begin_upgrade, end_upgrade

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def test_changes_in_a_layer_never_reach_the_replica(tmp_path: Path) -> None:
    with create_environment(tmp_path, directories={"data": {}, "a,b:c": {"hidden": True}}) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        for name in ("changed", "deleted", "rewritten", "chowned"):
            (n1.path / name).write_text("data")
        events = n2.event_log()
        begin_upgrade(n2)
        try:
            (n2.path / "changed").write_text("package")
            (n2.path / "rewritten").write_text("data")
            (n2.path / "deleted").unlink()
            (n2.path / "flag").touch()
            (n2.path.with_name("a,b:c") / "link").symlink_to("elsewhere")
            os.chown(n2.path / "chowned", 1, 1)
            (n1.path / "later").write_text("replicated meanwhile")
        finally:
            changed = end_upgrade(n2)
        assert changed == {"changed", "link"}
        env.assert_identical()
        assert n2.event_log() == events
        with pytest.raises(OSError, match="Read-only"):
            (n2.path / "flag").touch()


def test_promotion_removes_the_layer_and_allows_no_new_one(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        (n1.path / "table").write_text("rows")
        layers = begin_upgrade(n2)
        try:
            (n2.path / "table").write_text("junk")
            n1.stop()
            n2.promote()
            assert layers.mount() == {}
            assert standby_read_only_mount.file_system_type(str(n2.path)) == "fuse.hasys"
            assert (n2.path / "table").read_text() == "rows"
        finally:
            changed = end_upgrade(n2)
        assert changed == {"table"}
        assert (n2.path / "table").read_text() == "rows"


def test_worker_that_restarts_under_a_layer_writes_to_the_replica(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        begin_upgrade(n2)
        try:
            assert n2.worker is not None
            n2.worker.kill()
            n2.worker.wait()
            n2.state = control_protocol.State("")
            n2.launch()
            wait_until(lambda: n2.state.role == control_protocol.Role.RECEIVING, "the new worker", n2)
            env.wait_in_sync(n1, n2)
            (n2.path / "junk").write_text("still writable")
            (n1.path / "table").write_text("rows")
        finally:
            changed = end_upgrade(n2)
        assert changed == {"junk"}
        env.assert_identical()
