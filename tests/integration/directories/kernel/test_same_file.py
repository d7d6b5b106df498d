"""Test that every way to a replica, a DR site, a clone, a backup or a volume gives the files of a plain directory."""

import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import anyio
import pytest

from hasys.directories.control_protocol import Verify
from hasys.directories.paths import BACKUP_WORKSPACE, DRILL_CLONE
from hasys.features.backups.restic.jobs import View
from hasys.features.backups.restic.repository import can_restore_holes
from hasys.features.backups.restore.mirror import Mirror
from hasys.features.backups.restore.objects import opened
from hasys.features.drills.sandbox.clone import DirectoryClone
from hasys.features.protect.steps.preparation.file_copy import copy_files
from hasys.model.message_codes import DIFFERENT, SAME
from hasys.model.snapshots import Snapshot
from hasys.node.volumes.tree_copy import TreeCopy
from tests.integration.directories.kernel.remote_replica import make_last_node_remote
from tests.support.backups.repositories import connect, create_repository
from tests.support.directories.clones import open_on_disk, read_result, start_clone
from tests.support.directories.environment import (
    Environment,
    Node,
    create_environment,
    fsync_files,
    wait_until,
)
from tests.support.file_table import DEFAULT_ACL, acl, assert_same, create_table, differences, set_rows
from tests.support.offered_tree import Source

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
DISK_MEGABYTES = 400


def _variant(*values: str, is_deep: bool = True) -> object:
    return pytest.param(values, id="-".join(values), marks=[pytest.mark.deep] * is_deep)


@pytest.fixture(
    params=[
        _variant("ext4", "xfs", "WriteThrough", "on", is_deep=False),
        _variant("xfs", "ext4", "WriteBack", "off"),
        *(
            _variant(kind, kind, mode, fastpath)
            for kind in ("ext4", "xfs")
            for mode in ("WriteThrough", "WriteBack")
            for fastpath in ("on", "off")
        ),
    ]
)
def env(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Environment]:
    """Yield two nodes that are not started yet. The first has a table, in a directory with a default ACL."""
    *kinds, mode, fastpath = request.param
    monkeypatch.setenv("HASYS_FASTPATH", fastpath)
    write_back = ("data",) if mode == "WriteBack" else ()
    with create_environment(tmp_path, write_back=write_back, round_every=0.2, slow_timeout=30.0) as env:
        for node, kind in zip(env.nodes, kinds, strict=True):
            node.create_disk(DISK_MEGABYTES, kind)
        os.setxattr(env.nodes[0].path, DEFAULT_ACL, acl(99))
        create_table(env.nodes[0].path / "table")
        yield env


@pytest.fixture
def plain(tmp_path: Path) -> Path:
    create_table(tmp_path / "plain")
    return tmp_path / "plain"


@pytest.fixture(params=[pytest.param("ext4", marks=pytest.mark.deep), "xfs"])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """Yield the root of a file system, which has a default ACL."""
    image, root = tmp_path / "image", tmp_path / "disk"
    root.mkdir()
    with image.open("wb") as file:
        file.truncate(DISK_MEGABYTES << 20)
    subprocess.run([f"mkfs.{request.param}", "-q", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, root], check=True)
    os.setxattr(root, DEFAULT_ACL, acl(99))
    yield root
    subprocess.run(["umount", "-l", root], check=True)


def verify(primary: Node) -> str:
    """Return the verdict of a new verification."""
    primary.events.clear()
    primary.send(Verify())
    wait_until(lambda: any(event.verdict for event in primary.events), "the verification ends", primary)
    return next(event.verdict for event in primary.events if event.verdict)


def test_replica(env: Environment, plain: Path) -> None:
    n1, n2 = env.nodes

    def check(way: str, name: str = "table") -> None:
        env.wait_in_sync(n1, n2)
        fsync_files(n1.path)
        for node in env.nodes:
            assert_same(plain, node.path / name, f"{way}, on {node.name}")
        assert verify(n1) == SAME, way

    def change(shift: int, *, writes: bool) -> None:
        for root in (plain, n1.path / "table"):
            set_rows(root, shift, writes=writes)

    env.start()
    check("first sync")
    create_table(n1.path / "live")
    check("live creation", "live")
    shutil.rmtree(n1.path / "live")
    change(1, writes=True)
    check("live change")
    for shift, writes in ((2, False), (3, True)):
        n2.stop()
        change(shift, writes=writes)
        n2.start()
        check(f"resync with {writes=}")
    with open_on_disk(n2.path) as replica:
        set_rows(replica / "table", 4, writes=True)
    assert verify(n1) == DIFFERENT
    wait_until(lambda: any(event.kind == "FilesSetAside" for event in n2.events), "the repair ends", n1, n2)
    wait_until(lambda: not _differ(plain, n2.path / "table"), "the replica is repaired", n1, n2)
    check("repair")


def _differ(expected: Path, changing: Path) -> bool:
    with suppress(FileNotFoundError):
        return bool(differences(expected, changing))
    return True


def test_dr_site(env: Environment, plain: Path) -> None:
    n1, remote = env.nodes

    def check(way: str, name: str = "table") -> None:
        fsync_files(n1.path)
        with suppress(AssertionError):  # The next line says what differs.
            wait_until(lambda: not _differ(plain, remote.path / name), way)
        assert_same(plain, remote.path / name, way)

    make_last_node_remote(env)
    env.start()
    check("first sync")
    create_table(n1.path / "new")
    check("batch with new files", "new")
    for shift, writes in ((1, False), (2, True)):
        for root in (plain, n1.path / "table"):
            set_rows(root, shift, writes=writes)
        check(f"batch with {writes=}")


def test_clone_and_restore(env: Environment, plain: Path) -> None:
    n1, n2 = env.nodes
    env.start()
    env.wait_in_sync(n1, n2)
    with start_clone(n2, is_backup=False) as process, open_on_disk(n2.path) as replica:
        read_result(process)
        assert_same(plain, replica / DRILL_CLONE / "table", without={"socket"})
    for shift in (1, 2):
        set_rows(plain, shift, writes=shift == 1)
        _mirror(plain, n1.path / "table")
        fsync_files(n1.path)
        for node in env.nodes:
            assert_same(plain, node.path / "table", f"restore, on {node.name}")
        with start_clone(n2) as process, open_on_disk(n2.path) as replica:
            read_result(process)
            assert_same(plain, replica / BACKUP_WORKSPACE / "files/table", without={"socket"})


def _mirror(source: Path, target: Path) -> None:
    target.mkdir(exist_ok=True)
    with opened(None, str(source)) as original, opened(None, str(target)) as copy:
        Mirror(original, copy).run(None)


def _copy_to_volume(source: Path, target: Path) -> None:
    target.mkdir(exist_ok=True)
    copy = TreeCopy(source, target)
    copy.survey()
    assert copy.run(lambda: False)
    (target / ".hasys-copied").unlink()
    shutil.copystat(source, target)


@pytest.mark.parametrize("copy", [_mirror, _copy_to_volume])
def test_local_copy(disk: Path, copy: Callable[[Path, Path], None]) -> None:
    create_table(disk / "table")
    for shift in (0, 1):
        set_rows(disk / "table", shift)
        copy(disk / "table", disk / "copy")
        assert_same(disk / "table", disk / "copy")


def test_copy_of_the_software_to_a_standby(disk: Path, plain: Path) -> None:
    create_table(disk / "table")
    source = Source(disk / "table")
    anyio.run(copy_files, source.plan(), source, print)
    found = differences(plain, disk / "table", without={"fifo", "socket", "character", "block"})
    assert not {key: text for key, text in found.items() if not _is_beyond_a_blueprint(*key)}


def _is_beyond_a_blueprint(name: str, key: str) -> bool:
    """A blueprint has no special files and no trusted attributes, and the times and links only of regular files."""
    is_regular = name.rpartition("/")[2].removeprefix("link-").startswith(("empty", "small", "large", "sparse"))
    return "fifo" in name or key == "trusted.note" or (key in ("time", "links") and not is_regular)


def test_clone_without_a_worker(disk: Path) -> None:
    create_table(disk / "table")
    clone = DirectoryClone(str(disk))
    for shift in (0, 1):
        set_rows(disk / "table", shift)
        clone.clone_changed_files()
        assert_same(disk / "table", disk / DRILL_CLONE / "table", without={"socket", "character", "block"})


@pytest.mark.lab
@pytest.mark.skipif(not shutil.which("restic"), reason="needs restic")
def test_backup(disk: Path, tmp_path: Path) -> None:
    repository = connect(create_repository(tmp_path / "repository"), tmp_path / "secrets")
    for name in ("data", "fetched"):
        (disk / name).mkdir()
    create_table(disk / "data/table")
    path = str(disk / "data")
    description = Snapshot("", 1_700_000_000, "lab", "web", "1-0", "n2", (path,))
    snapshot = anyio.run(repository.back_up, description, View({path: path}))
    anyio.run(repository.restore_directories, snapshot.id, {path: str(disk / "fetched")})
    anyio.run(repository.restore, snapshot.id, disk / "exported")
    for number, fetched in enumerate((disk / "fetched/table", Path(f"{disk}/exported{path}/table"))):
        if anyio.run(can_restore_holes):
            assert (fetched / "sparse-0").stat().st_blocks < 4096
        _mirror(fetched, tmp_path / f"restored-{number}")
        found = differences(disk / "data/table", tmp_path / f"restored-{number}", without={"socket"})
        assert not {key: text for key, text in found.items() if not _is_beyond_restic(*key)}


def _is_beyond_restic(name: str, key: str) -> bool:
    """restic links only regular files, and older versions omit the extended attributes of a symbolic link."""
    return ("symlink" in name and key in ("links", "trusted.note")) or ("fifo" in name and key == "links")
