"""Test that a replica has the same capabilities, holes, times and modes as the primary, with real mounts."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.directories.environment import BIND_LOW_PORTS, CAPABILITY, NOBODY_UID, create_environment

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


def _write_program(path: Path, size: int) -> None:
    path.write_bytes(os.urandom(size))
    os.chown(path, 7, 7)
    os.setxattr(path, CAPABILITY, BIND_LOW_PORTS)


def _names_with_capability(directory: Path) -> set[str]:
    return {path.name for path in directory.iterdir() if CAPABILITY in os.listxattr(path)}


def test_file_capabilities_match_after_initial_sync_live_changes_and_resync(tmp_path: Path) -> None:
    sizes = {"empty": 0, "small": 1000, "large": 3 << 20}
    with create_environment(tmp_path, loss_timeout=1.0) as env:
        n1, n2 = env.nodes
        for name, size in sizes.items():
            _write_program(n1.path / name, size)
        env.start()
        env.wait_in_sync(n1, n2)
        for name in ("chmod", "touch", "chown", "write", "truncate"):
            _write_program(n1.path / name, 100)
        (n1.path / "chmod").chmod(0o750)
        (n1.path / "touch").touch()
        os.chown(n1.path / "chown", 7, 7)
        with (n1.path / "write").open("ab") as file:
            file.write(b"x")
        os.truncate(n1.path / "truncate", 1)
        env.assert_identical()
        assert _names_with_capability(n2.path) == {*sizes, "chmod", "touch"}
        n2.kill()
        for name, size in sizes.items():
            _write_program(n1.path / name, size)
        n2.start()
        env.assert_identical()
        assert _names_with_capability(n2.path) == {*sizes, "chmod", "touch"}


def _write_sparse(path: Path, blocks: int, distance: int, content: bytes) -> None:
    with path.open("wb") as file:
        for block in range(blocks):
            file.seek(block * distance)
            file.write(content * 4096)


def test_holes_and_directory_times_match_after_initial_sync_and_resync(tmp_path: Path) -> None:
    def change(directory: Path, content: bytes) -> None:
        _write_sparse(directory / "d/large", 30, 300 << 10, content)
        _write_sparse(directory / "d/small", 2, 240 << 10, content)
        (directory / "d" / content.decode()).touch()
        os.link(directory / "d" / content.decode(), directory / "d/e" / content.decode())
        for name in ("d/e", "d", ""):
            os.utime(directory / name, (content[0], content[0]))

    with create_environment(tmp_path, loss_timeout=1.0) as env:
        n1, n2 = env.nodes

        def check() -> None:
            env.assert_identical()
            for name in ("d/large", "d/small"):
                assert (n2.path / name).stat().st_blocks <= 2 * (n1.path / name).stat().st_blocks, name
            for name in ("d", "d/e", ""):
                assert (n2.path / name).stat().st_mtime_ns == (n1.path / name).stat().st_mtime_ns, name

        (n1.path / "d/e").mkdir(parents=True)
        change(n1.path, b"a")
        env.start()
        check()
        n2.kill()
        change(n1.path, b"b")
        n2.start()
        check()


def test_fallocate_drops_setuid_and_hidden_names_are_refused(tmp_path: Path) -> None:
    with create_environment(tmp_path) as env:
        n1, n2 = env.nodes
        env.start()
        env.wait_in_sync(n1, n2)
        program = n1.path / "program"
        program.write_bytes(b"x")
        for user, mode in ((0, 0o6777), (NOBODY_UID, 0o777)):
            program.chmod(0o6777)
            subprocess.run(["fallocate", "-l", f"{8192 + user}", "program"], cwd=n1.path, user=user, check=True)
            assert [(node.path / "program").stat().st_mode & 0o7777 for node in env.nodes] == [mode, mode]
        (n1.path / "directory").mkdir()
        with pytest.raises(PermissionError):
            (n1.path / "directory").rename(n1.path / "lost+found")
        with pytest.raises(PermissionError):
            os.link(program, n1.path / "lost+found")
        assert set(env.assert_identical()) == {"program", "directory"}
