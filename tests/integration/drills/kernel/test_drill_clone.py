"""Test cloning a directory while it changes: XFS and btrfs share extents, and other file systems copy the data."""

import os
import random
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.features.drills.sandbox import clone
from hasys.features.drills.sandbox.clone import CLONE_SUBDIR, DirectoryClone
from hasys.model.errors import Refused
from tests.support.messages import pattern

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]
MIB = 1 << 20


@pytest.fixture(params=["ext4", "xfs", "btrfs"])
def directory(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """Yield a data directory on a newly created file system of each type."""
    if shutil.which(f"mkfs.{request.param}") is None:
        pytest.skip(f"needs mkfs.{request.param}")
    image, mount_point = tmp_path / "image", tmp_path / "disk"
    with image.open("wb") as file:
        file.truncate(400 * MIB)
    mount_point.mkdir()
    subprocess.run([f"mkfs.{request.param}", "-q", str(image)], check=True, capture_output=True)
    subprocess.run(["mount", "-o", "loop", str(image), str(mount_point)], check=True)
    try:
        (mount_point / "data/.hasys").mkdir(parents=True)
        yield mount_point / "data"
    finally:
        subprocess.run(["umount", str(mount_point)], check=True)


def populate(directory: Path, rng: random.Random) -> None:
    """Create what a database or application leaves on disk: files, holes, links and different owners."""
    (directory / "base/1").mkdir(parents=True)
    for number in range(20):
        (directory / f"base/1/{number}").write_bytes(rng.randbytes(rng.randrange(3 * MIB)))
    with (directory / "sparse").open("wb") as file:
        file.seek(50 * MIB)
        file.write(b"end")
    os.link(directory / "base/1/3", directory / "same")
    os.symlink("base/1", directory / "link")
    os.chown(directory / "base/1/4", 1234, 4321)
    os.chmod(directory / "base", 0o2750)


def modify(directory: Path, rng: random.Random) -> None:
    for number in rng.sample(range(20), 5):
        with (directory / f"base/1/{number}").open("r+b") as file:
            file.seek(rng.randrange(MIB))
            file.write(rng.randbytes(8192))
    (directory / "base/1/17").unlink()
    (directory / "base/1/18").rename(directory / "moved")
    (directory / "base/1/19").write_bytes(b"short")


def snapshot(directory: Path) -> dict[str, object]:
    """Return the content and metadata of every path that programs can see."""
    entries = {}
    for path in sorted(directory.rglob("*")):
        if path.relative_to(directory).parts[0] == ".hasys":
            continue
        stat = path.lstat()
        content = path.read_bytes() if path.is_file() else os.readlink(path) if path.is_symlink() else ""
        entries[str(path.relative_to(directory))] = stat.st_mode, stat.st_uid, stat.st_gid, content, stat.st_mtime_ns
    return entries


def test_final_pass_brings_clone_up_to_date_with_source(directory: Path) -> None:
    rng = random.Random(7)
    populate(directory, rng)
    directory_clone = DirectoryClone(str(directory))
    directory_clone.clone_changed_files()
    modify(directory, rng)
    directory_clone.clone_changed_files()
    assert snapshot(directory / CLONE_SUBDIR) == snapshot(directory)
    assert (directory / CLONE_SUBDIR / "same").samefile(directory / CLONE_SUBDIR / "base/1/3")
    assert (directory / CLONE_SUBDIR / "sparse").stat().st_blocks * 512 < MIB
    clone.remove_clone(str(directory))
    assert not (directory / CLONE_SUBDIR).exists()


def test_clone_takes_no_space_when_file_system_shares_extents(directory: Path) -> None:
    (directory / "large").write_bytes(os.urandom(150 * MIB))
    os.sync()
    free_blocks = os.statvfs(directory).f_bavail
    # On ext4, a copy would leave less than a tenth of the disk free.
    if directory.parent.joinpath("lost+found").exists():
        (directory / "more").write_bytes(bytes(40 * MIB))
        with pytest.raises(Refused, match=pattern("drill_sandbox.no_space_for_copy")):
            DirectoryClone(str(directory)).clone_changed_files()
        return
    DirectoryClone(str(directory)).clone_changed_files()
    os.sync()
    used = (free_blocks - os.statvfs(directory).f_bavail) * os.statvfs(directory).f_frsize
    assert used < 10 * MIB
    with (directory / "large").open("r+b") as file:
        file.write(b"written after the clone")
    assert (directory / CLONE_SUBDIR / "large").read_bytes()[:7] != b"written"
