"""The files of a Standby's containers keep their IDs when an account of the machine gets another one."""

import os
import pwd
import shutil
from pathlib import Path
from typing import Any

import pytest

from hasys.features.protect.steps.preparation import container_paths
from hasys.features.protect.steps.preparation.blueprint import USER
from hasys.features.protect.steps.preparation.container_paths import ContainerPaths, find_container_paths
from hasys.features.protect.steps.preparation.journal import Move
from hasys.features.protect.steps.preparation.renumbering import change_owners
from hasys.util import commands, docker
from tests.support.messages import has_message
from tests.support.surveyed_files import write

MOVE = Move(USER, "kim", os.getuid(), 500)


class Machine:
    """A fake Docker with one container, and the processes that have the old ID."""

    def __init__(self) -> None:
        self.mounts: list[dict[str, Any]] = []
        self.processes: list[Path] = []
        self.home, self.is_down, self.is_podman = "/nonexistent", False, False

    def bind(self, *paths: object, writable: bool = True) -> None:
        self.mounts += ({"Type": "bind", "Source": str(path), "RW": writable} for path in paths)

    def run(self, *arguments: str, check: bool = True) -> commands.Result:
        if self.is_down or (self.is_podman and arguments[0] == "info"):
            if check:
                raise commands.CommandError("failed", ["docker"])
            return commands.Result(arguments, 1, b"")
        return commands.Result(arguments, 0, {"ps": b"1\n", "info": b"/data/docker\n"}[arguments[0]])


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> Machine:
    fake = Machine()
    monkeypatch.setattr(docker, "is_available", lambda: True)
    monkeypatch.setattr(docker, "run", fake.run)
    monkeypatch.setattr(docker, "inspect", lambda _, names: [{"Mounts": fake.mounts} for _ in names])
    monkeypatch.setattr(shutil, "which", lambda name, path: name)
    monkeypatch.setattr(pwd, "getpwnam", lambda name: pwd.struct_passwd((name, "x", 0, 0, "", fake.home, "")))
    monkeypatch.setattr(container_paths, "list_processes_with", lambda _: [(item, "", "db") for item in fake.processes])
    return fake


@pytest.fixture
def srv(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory for the data of containers. Mounts below /tmp would not count as data."""
    monkeypatch.setattr("hasys.node.compose.containers._MACHINE_PATHS", ())
    return write(tmp_path / "srv", {"db/table": "", "key": "", "own/file": ""})


@pytest.mark.skipif(os.geteuid() != 0, reason="changes owners")
def test_mounted_files_keep_their_owner(machine: Machine, srv: Path) -> None:
    machine.bind(srv / "db")
    machine.bind(srv / "key", writable=False)
    found = find_container_paths([MOVE], ())
    change_owners(str(srv), {(USER, MOVE.old): MOVE.new}, found.kept)
    assert [(srv / name).stat().st_uid for name in ("db", "db/table", "key", "own/file")] == [0, 0, 0, 500]
    assert has_message(next(found.describe()), "preparation.keep_container_ids")


def test_plan_names_neither_the_machines_directories_nor_those_of_groups(machine: Machine) -> None:
    machine.bind("/", "/var/log", "/run/docker.sock", "/srv/wiki/db", "/srv/other", "/data/docker/volumes/a")
    machine.bind("/opt", writable=False)
    found = find_container_paths([MOVE], ["/srv/wiki"])
    assert (found.mounted, found.obstacles) == (("/srv/other",), ())
    assert {"/data/docker", "/srv/wiki/db"} <= set(found.kept)


def test_mount_in_the_accounts_own_home_is_an_obstacle(machine: Machine, srv: Path) -> None:
    machine.bind(srv / "db")
    machine.home = str(srv)
    (obstacle,) = find_container_paths([MOVE], ()).obstacles
    assert has_message(obstacle, "preparation.shared_with_container")
    assert not find_container_paths([Move(USER, "kim", 4242, 500)], ()).obstacles


def test_mount_that_a_process_of_the_account_uses_is_an_obstacle(machine: Machine, srv: Path, tmp_path: Path) -> None:
    machine.bind(srv / "db")
    (tmp_path / "1/fd").mkdir(parents=True)
    (tmp_path / "1/cwd").symlink_to("/")
    machine.processes.append(tmp_path / "1")
    assert not find_container_paths([MOVE], ()).obstacles
    (tmp_path / "1/fd/3").symlink_to(srv / "db/table")
    assert has_message(find_container_paths([MOVE], ()).obstacles[0], "preparation.shared_with_container")


def test_docker_must_answer_only_if_an_id_changes(machine: Machine) -> None:
    machine.is_down = True
    assert find_container_paths([], ()) == ContainerPaths()
    assert has_message(find_container_paths([MOVE], ()).obstacles[0], "preparation.containers_unknown")


def test_podman_in_place_of_docker_is_no_obstacle(machine: Machine) -> None:
    machine.is_podman = True
    machine.bind("/srv/other")
    assert find_container_paths([MOVE], ()) == ContainerPaths(("/srv/other",), ("/srv/other",))


def test_settings_and_logs_that_a_container_only_reads_belong_to_the_machine(machine: Machine) -> None:
    machine.bind("/etc/ssl/private", "/var/log/redis", "/srv/key", writable=False)
    machine.bind("/etc/gitlab", "/var/log/gitlab")
    assert find_container_paths([MOVE], ()).kept == ("/data/docker", "/etc/gitlab", "/srv/key", "/var/log/gitlab")
