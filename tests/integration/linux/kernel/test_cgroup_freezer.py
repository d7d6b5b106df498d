"""Freeze, thaw and kill processes in real cgroups."""

import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.shell import until
from hasys.linux import cgroup

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


@pytest.fixture
def root() -> Iterator[Path]:
    path = Path(str(cgroup.mount_point()), f"freezer-test-{os.getpid()}")
    (path / "app").mkdir(parents=True)
    try:
        if not cgroup.can_freeze(str(path)):
            pytest.skip("needs the freezer of cgroup v2")
        yield path
    finally:
        cgroup.remove(path)


@pytest.fixture
def frozen(root: Path) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            (root / "app/cgroup.procs").write_text(str(process.pid))
            assert cgroup.freeze(f"{root}/ap*") == [f"{root}/app"]
            until(lambda: "frozen 1" in (root / "app/cgroup.events").read_text(), 30, "the freeze")
            yield process
        finally:
            process.kill()


def test_thawed_process_continues(root: Path, frozen: subprocess.Popen[bytes]) -> None:
    assert cgroup.freeze(f"{root}/app") == []
    cgroup.thaw(f"{root}/app")
    assert frozen.communicate(b"hello", timeout=30)[0] == b"hello"


def test_killed_cgroup_can_be_used_again(root: Path, frozen: subprocess.Popen[bytes]) -> None:
    cgroup.kill_frozen(root)
    assert frozen.wait(30) == -signal.SIGKILL
    assert not cgroup.is_frozen(root / "app")


def test_missing_cgroup_is_no_obstacle_but_a_missing_freezer_is(root: Path, tmp_path: Path) -> None:
    assert cgroup.can_freeze(f"{root}/exited")
    assert cgroup.freeze(f"{root}/exited") == []
    assert not cgroup.can_freeze(str(tmp_path))
