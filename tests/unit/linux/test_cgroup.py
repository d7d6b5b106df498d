"""Tests for the choice of the cgroup hierarchy, and for the code that replaces missing files of version 2."""

import errno
import os
from pathlib import Path

import pytest

from hasys.linux import cgroup
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.driver import PermanentError
from tests.support.messages import pattern


@pytest.mark.parametrize(
    ("directories", "expected"),
    [
        pytest.param("v2/init.scope", "v2", id="unified"),
        pytest.param("v1/init.scope v2/init.scope", "v2", id="hybrid"),
        pytest.param("v1/init.scope", "v1", id="legacy"),
        pytest.param("v1/init.scope v1/hasys.a-n1 v2", "v1", id="legacy, cgroup2 mounted later"),
        pytest.param("v1/init.scope v2/hasys.a-n1", "v2", id="legacy, an older hasys uses cgroup2"),
        pytest.param("v1 v2", "v2", id="no systemd"),
        pytest.param("", None, id="only controllers"),
    ],
)
def test_hierarchy_of_systemd_is_chosen(tmp_path: Path, directories: str, expected: str | None) -> None:
    for directory in directories.split():
        (tmp_path / directory).mkdir(parents=True)
    types = {"v1": "cgroup rw,xattr,name=systemd", "v2": "cgroup2 rw"}
    lines = [f"none {tmp_path / name} {type} 0 0\n" for name, type in types.items() if (tmp_path / name).exists()]
    (tmp_path / "mounts").write_text("".join(["none /sys/fs/cgroup/cpu cgroup rw,cpu 0 0\n", *lines]))
    assert cgroup.mount_point(tmp_path / "mounts") == (expected and tmp_path / expected)


def test_membership_is_read_for_the_chosen_hierarchy(tmp_path: Path) -> None:
    text = "3:cpu,cpuacct:/cpu\n1:name=systemd:/a:b.service\n0::/unified\n"
    assert cgroup.parse_membership(text, tmp_path) == "/unified"
    (tmp_path / "notify_on_release").touch()
    assert cgroup.parse_membership(text, tmp_path) == "/a:b.service"


def test_version_1_cgroup_is_populated_if_a_descendant_has_a_process(tmp_path: Path) -> None:
    (tmp_path / "below").mkdir()
    (tmp_path / "cgroup.procs").touch()
    assert not cgroup.is_populated(tmp_path)
    (tmp_path / "below/cgroup.procs").write_text("7\n")
    assert cgroup.is_populated(tmp_path)


def test_unreadable_cgroup_is_not_reported_as_empty(tmp_path: Path) -> None:
    (tmp_path / "cgroup.procs").mkdir()
    with pytest.raises(IsADirectoryError):
        cgroup.has_live_processes(tmp_path)


def test_kill_follows_a_process_that_forks_before_the_signal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    signaled = []

    def kill(pid: int, signum: int) -> None:
        signaled.append(pid)
        (tmp_path / "cgroup.procs").write_text(f"0\n{min(pid + 1, 13)}\n")
        if pid == 11:
            raise OSError(errno.ESRCH, "No such process")

    monkeypatch.setattr(os, "kill", kill)
    (tmp_path / "cgroup.procs").write_text("10\n")
    cgroup.kill(tmp_path)
    assert signaled == [10, 11, 12, 13]
    assert not (tmp_path / "cgroup.kill").exists()


def test_name_that_version_1_reserves_is_explained_and_counts_as_empty(tmp_path: Path) -> None:
    (tmp_path / "tasks").touch()
    for path in (tmp_path / "tasks", tmp_path / "tasks/app"):
        with pytest.raises(PermanentError, match=pattern("application.cgroup_name_reserved")):
            Cgroup(path).create()
        assert not cgroup.is_populated(path)
        cgroup.kill(path)
