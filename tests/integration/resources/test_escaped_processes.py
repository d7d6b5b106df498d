"""Test that a process that has left its cgroup is reported, together with the setting that fixes the problem."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.resources.application import escaped_processes as module
from hasys.resources.application.cgroup import CompositeCgroup
from hasys.resources.application.escaped_processes import find_escape
from hasys.resources.application.process import CommandSpec
from hasys.resources.application.script_controlled_service import ScriptedService
from hasys.resources.driver import ResourceInstance
from tests.proofs import proves
from tests.support.messages import english, has_message
from tests.support.processes import start_sleep

pytestmark = proves("S1b")

INSTANCE = ResourceInstance("n1", f"web-{os.getpid()}", "vm", 3)  # Each worker sees the processes of the others.


@pytest.fixture
def cgroup_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the root of a fake cgroup hierarchy."""
    monkeypatch.setattr(module, "find_mount", lambda: tmp_path)
    return tmp_path


@pytest.fixture
def escaped_pid(cgroup_root: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    """Start a process that has the environment of a hasys program and appears in /machine.slice/guest1.scope."""
    marker_env = {"HASYS_GROUP": INSTANCE.group, "HASYS_RESOURCE": INSTANCE.name}
    process = start_sleep(env={**os.environ, **marker_env})
    monkeypatch.setattr(module, "_cgroup_of", lambda directory: "/machine.slice/guest1.scope")
    yield process.pid
    process.kill()
    process.wait()


def make_cgroup(root: Path, *external: str, populated: bool = True) -> CompositeCgroup:
    cgroup = CompositeCgroup(root / "hasys.demo-n1/groups/web/vm", tuple(f"{root}/{path}" for path in external))
    cgroup.path.mkdir(parents=True)
    (cgroup.path / "cgroup.events").write_text(f"populated {populated:d}\n")
    return cgroup


def test_escaped_process_is_reported_with_its_cgroup(cgroup_root: Path, escaped_pid: int) -> None:
    message = find_escape(INSTANCE, make_cgroup(cgroup_root), Path("/no/pipe")).message
    assert message == english(
        "application.escaped_processes",
        processes=english(
            "application.process_in_cgroup", pid=escaped_pid, name="sleep", cgroup="/machine.slice/guest1.scope"
        ),
    )


@pytest.mark.parametrize("pattern", ["machine.slice/guest1.scope", "machine.slice/guest*"])
def test_process_in_cgroup_listed_in_runs_in_is_not_reported(cgroup_root: Path, escaped_pid: int, pattern: str) -> None:
    assert find_escape(INSTANCE, make_cgroup(cgroup_root, pattern), Path("/no/pipe")).message == ""


def test_empty_cgroup_without_escaped_process_hints_at_external_daemon(cgroup_root: Path) -> None:
    assert has_message(
        find_escape(INSTANCE, make_cgroup(cgroup_root, populated=False), Path("/no/pipe")).message,
        "application.cgroup_empty",
    )


def test_external_cgroups_are_watched_and_killed_but_never_removed(cgroup_root: Path) -> None:
    scope = cgroup_root / "machine.slice/machine-qemu-1-guest1.scope"
    scope.mkdir(parents=True)
    (scope / "cgroup.events").write_text("populated 1\n")
    (scope / "cgroup.kill").write_text("")
    cgroup = make_cgroup(cgroup_root, "machine.slice/machine-qemu*guest1.scope", populated=False)
    assert cgroup.is_populated()
    cgroup.kill()
    assert (scope / "cgroup.kill").read_text() == "1"
    cgroup.remove()
    assert scope.exists()


def test_process_of_another_node_on_same_machine_is_not_reported(
    cgroup_root: Path, escaped_pid: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "_cgroup_of", lambda directory: "/hasys.shop-n1/groups/web/vm")
    assert find_escape(INSTANCE, make_cgroup(cgroup_root), Path("/no/pipe")).message == ""


def test_process_that_exits_during_the_search_is_not_reported(
    cgroup_root: Path, escaped_pid: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def exit_and_read_as_version_1(directory: Path) -> str:
        os.kill(escaped_pid, signal.SIGKILL)
        os.waitid(os.P_PID, escaped_pid, os.WEXITED | os.WNOWAIT)
        return "/"

    monkeypatch.setattr(module, "_cgroup_of", exit_and_read_as_version_1)
    assert find_escape(INSTANCE, make_cgroup(cgroup_root), Path("/no/pipe")).message == ""


@pytest.mark.parametrize(("page_faults", "is_reported"), [(0, False), (17, True)])
def test_forked_child_in_root_cgroup_is_reported_only_once_it_has_run(
    cgroup_root: Path, monkeypatch: pytest.MonkeyPatch, page_faults: int, is_reported: bool
) -> None:
    child = cgroup_root / f"proc/{os.getpid()}"  # The real process with this PID must not look like a launcher.
    child.mkdir(parents=True)
    (child / "environ").write_text(f"HASYS_GROUP={INSTANCE.group}\0HASYS_RESOURCE={INSTANCE.name}\0")
    (child / "comm").write_text("sh\n")
    (child / "cgroup").write_text("0::/\n")
    (child / "stat").write_text(f"{child.name} (sh) R 1 1 1 0 -1 4194368 {page_faults} 0 0 0 0 0\n")
    monkeypatch.setattr(module, "PROC", child.parent)
    assert bool(find_escape(INSTANCE, make_cgroup(cgroup_root), Path("/no/pipe")).message) == is_reported


def test_escaped_process_and_empty_runs_in_are_evident(cgroup_root: Path, request: pytest.FixtureRequest) -> None:
    assert find_escape(INSTANCE, make_cgroup(cgroup_root / "a", "web.slice/x", populated=False), Path("/no")).is_evident
    request.getfixturevalue("escaped_pid")
    assert find_escape(INSTANCE, make_cgroup(cgroup_root), Path("/no/pipe")).is_evident


@pytest.mark.parametrize(
    ("line", "populated", "is_evident"),
    [
        ("docker start web", True, True),
        ("cd /srv && /usr/bin/docker compose -f a.yaml up -d", False, True),
        ("virsh -c qemu:///system start vm", True, True),
        ("virsh create vm.xml", False, True),
        ("systemctl start app", False, True),
        ("systemctl start rpcbind; appd", True, False),
        ("podman start web", True, False),
        ("docker exec db app start; docker create web", True, False),
        ("# docker start web", True, False),
        ("iptables-restore /etc/rules", False, False),
    ],
)
def test_script_reveals_another_manager(cgroup_root: Path, line: str, populated: bool, is_evident: bool) -> None:
    (cgroup_root / "start").write_text(f"#!/bin/sh\n{line}\n")
    command = CommandSpec(("su", "-c", "./start now"), directory=str(cgroup_root))
    escape = find_escape(INSTANCE, make_cgroup(cgroup_root, populated=populated), Path("/no/pipe"), command)
    assert escape.is_evident == is_evident
    assert not find_escape(INSTANCE, make_cgroup(cgroup_root / "b", "web.slice/x"), Path("/no"), command).is_evident


@pytest.mark.parametrize(
    ("line", "is_evident"), [("docker start web", True), ("systemctl start app", True), ("./start; sysctl -p", False)]
)
def test_nested_script_reveals_another_manager(cgroup_root: Path, line: str, is_evident: bool) -> None:
    for name, content in (("start", "./prepare"), ("prepare", f"{cgroup_root}/launch"), ("launch", line)):
        (cgroup_root / name).write_text(f"#!/bin/sh\n{content}\n")
    command = CommandSpec(("./start",), directory=str(cgroup_root))
    cgroup = make_cgroup(cgroup_root, populated=False)
    assert find_escape(INSTANCE, cgroup, Path("/no/pipe"), command).is_evident == is_evident


@pytest.mark.anyio
@pytest.mark.parametrize("is_database", [True, False])
async def test_database_without_processes_has_escaped(cgroup_root: Path, is_database: bool) -> None:
    paths = SimpleNamespace(instance=INSTANCE, cgroup=make_cgroup(cgroup_root, populated=False))
    config = SimpleNamespace(is_database=is_database)
    service = SimpleNamespace(paths=paths, output_pipe=Path("/no/pipe"), start_command=None, _config=config)
    assert (await ScriptedService.find_escape(service)).is_evident == is_database
