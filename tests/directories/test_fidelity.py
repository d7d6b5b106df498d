"""A replica has the same capabilities, holes, times and modes as the writer, with real workers and mounts."""

from __future__ import annotations

import os
import struct
import subprocess
from pathlib import Path

import pytest

from tests.directories.stage import stage

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
CAPABILITY = "security.capability"
BIND_LOW_PORTS = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)
NOBODY = 65534


def _program(path: Path, size: int) -> None:
    path.write_bytes(os.urandom(size))
    os.chown(path, 7, 7)
    os.setxattr(path, CAPABILITY, BIND_LOW_PORTS)


def _with_capability(directory: Path) -> set[str]:
    return {path.name for path in directory.iterdir() if CAPABILITY in os.listxattr(path)}


def test_file_capabilities_are_the_same_after_a_first_sync_live_changes_and_a_resync(tmp_path: Path) -> None:
    sizes = {"empty": 0, "small": 1000, "large": 3 << 20}
    with stage(tmp_path, loss_timeout=1.0) as s:
        n1, n2 = s.nodes
        for name, size in sizes.items():
            _program(n1.path / name, size)
        s.begin()
        s.in_step(n1, n2)
        for name in ("chmod", "touch", "chown", "write", "truncate"):
            _program(n1.path / name, 100)
        (n1.path / "chmod").chmod(0o750)
        (n1.path / "touch").touch()
        os.chown(n1.path / "chown", 7, 7)
        with (n1.path / "write").open("ab") as file:
            file.write(b"x")
        os.truncate(n1.path / "truncate", 1)
        s.same()
        assert _with_capability(n2.path) == {*sizes, "chmod", "touch"}
        n2.kill()
        for name, size in sizes.items():
            _program(n1.path / name, size)
        n2.start()
        s.same()
        assert _with_capability(n2.path) == {*sizes, "chmod", "touch"}


def _scatter(path: Path, blocks: int, distance: int, content: bytes) -> None:
    with path.open("wb") as file:
        for block in range(blocks):
            file.seek(block * distance)
            file.write(content * 4096)


def test_holes_and_directory_times_are_the_same_after_a_first_sync_and_a_resync(tmp_path: Path) -> None:
    def change(directory: Path, content: bytes) -> None:
        _scatter(directory / "d/large", 30, 300 << 10, content)
        _scatter(directory / "d/small", 2, 240 << 10, content)
        (directory / "d" / content.decode()).touch()
        os.link(directory / "d" / content.decode(), directory / "d/e" / content.decode())
        for name in ("d/e", "d", ""):
            os.utime(directory / name, (content[0], content[0]))

    with stage(tmp_path, loss_timeout=1.0) as s:
        n1, n2 = s.nodes

        def check() -> None:
            s.same()
            for name in ("d/large", "d/small"):
                assert (n2.path / name).stat().st_blocks <= 2 * (n1.path / name).stat().st_blocks, name
            for name in ("d", "d/e", ""):
                assert (n2.path / name).stat().st_mtime_ns == (n1.path / name).stat().st_mtime_ns, name

        (n1.path / "d/e").mkdir(parents=True)
        change(n1.path, b"a")
        s.begin()
        check()
        n2.kill()
        change(n1.path, b"b")
        n2.start()
        check()


def test_fallocate_drops_setuid_and_hidden_names_are_refused(tmp_path: Path) -> None:
    with stage(tmp_path) as s:
        n1, n2 = s.nodes
        s.begin()
        s.in_step(n1, n2)
        program = n1.path / "program"
        program.write_bytes(b"x")
        for user, mode in ((0, 0o6777), (NOBODY, 0o777)):
            program.chmod(0o6777)
            subprocess.run(["fallocate", "-l", f"{8192 + user}", "program"], cwd=n1.path, user=user, check=True)
            assert [(node.path / "program").stat().st_mode & 0o7777 for node in s.nodes] == [mode, mode]
        (n1.path / "directory").mkdir()
        with pytest.raises(PermissionError):
            (n1.path / "directory").rename(n1.path / "lost+found")
        with pytest.raises(PermissionError):
            os.link(program, n1.path / "lost+found")
        assert set(s.same()) == {"program", "directory"}
