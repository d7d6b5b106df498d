"""Test the layers that make a secondary's directories writable while dpkg runs. This process stands in for dpkg."""

import os
import select
import subprocess
import sys
from pathlib import Path

import pytest

from hasys.directories import control_protocol
from hasys.directories.fuse import mount as fuse
from hasys.directories.storage import standby_read_only_mount
from tests.support.directories.environment import NEVER_DROPPED, create_environment, wait_until
from tests.support.directories.package_upgrade import begin_upgrade, end_upgrade

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def test_changes_in_a_layer_never_reach_the_replica(tmp_path: Path) -> None:
    with create_environment(tmp_path, directories={"data": {}, "a,b:c": {"hidden": True}}, **NEVER_DROPPED) as env:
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


_LAYER_ON_SHARED_MOUNT = """
import os, subprocess, sys
from pathlib import Path
from hasys.directories.storage import standby_read_only_mount as view
from hasys.directories.storage.scratch_layers import OfferedDirectory, ScratchLayers
from hasys.util.package_holds import PackageHolds
run_dir, path, hidden = Path(sys.argv[1]), f"{sys.argv[1]}/data", sys.argv[2] == "hidden"
subprocess.run(["mount", "--make-rshared", "/"], check=True)
os.mkdir(path)
view.mount_view(path, hidden)
PackageHolds(run_dir).add([os.getpid()])
ScratchLayers(run_dir).offer("web", [OfferedDirectory("web", "data", path, hidden)])
print(view.has_scratch_layer(path), view.is_view_intact(path, hidden))
ScratchLayers(run_dir).detach()
print(view.has_scratch_layer(path), view.is_view_intact(path, hidden))
"""


@pytest.mark.parametrize("standby", ["read-only", "hidden"])
def test_view_stays_intact_under_a_layer_on_a_machine_with_shared_mounts(tmp_path: Path, standby: str) -> None:
    """systemd shares all mounts. The kernel then repeats the layer underneath the view."""
    command = ["unshare", "--mount", sys.executable, "-c", _LAYER_ON_SHARED_MOUNT, tmp_path, standby]
    assert subprocess.check_output(command, text=True).splitlines() == ["True True", "False True"]


def test_mount_table_is_read_again_after_a_change_during_the_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A layer that appeared between two pages of the table would make the view beneath it look lost."""
    poll = select.poll

    def mount_and_poll() -> object:
        monkeypatch.undo()
        subprocess.run(["mount", "-t", "tmpfs", "none", tmp_path], check=True)
        return poll()

    monkeypatch.setattr(select, "poll", mount_and_poll)
    try:
        assert str(tmp_path) in [mount.point for mount in fuse.mount_table()]
    finally:
        subprocess.run(["umount", tmp_path], check=False)
