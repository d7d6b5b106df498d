"""Test the time between the start of a program and the moment at which its launcher has joined the cgroup."""

import os
import signal
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from hasys.linux.procfs import stat
from hasys.resources.application import process
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.escaped_processes import find_escape
from hasys.resources.application.process import CommandSpec, Process
from hasys.resources.driver import ResourceInstance
from tests.support.messages import has_message
from tests.support.resources.driver_harness import DriverHarness, until

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

INSTANCE = ResourceInstance("n1", f"launch-{os.getpid()}", "app", 1)  # Each worker sees the processes of the others.
NO_PIPE = Path("/no/pipe")


@pytest.fixture
def cgroup(tmp_path: Path) -> Iterator[Cgroup]:
    harness = DriverHarness(tmp_path)
    yield Cgroup(harness.base.path / "groups/web/app")
    harness.close()


@pytest.fixture
async def launcher(cgroup: Cgroup, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Process]:
    """Yield a launcher that is stopped before it joins its cgroup, as if a busy machine had not scheduled it."""
    monkeypatch.setattr(process, "LAUNCHER_SCRIPT", "kill -STOP $$; " + process.LAUNCHER_SCRIPT)
    command = CommandSpec(("sleep", "60"), environment={"HASYS_GROUP": INSTANCE.group, "HASYS_RESOURCE": INSTANCE.name})
    child = await process.start(command, cgroup, Path("/dev/null"))
    try:
        await until(lambda: (info := stat(child.pid)) is not None and info.state == "T")
        yield child
    finally:
        child.signal(signal.SIGKILL)
        await process.reap_killed(child)


async def test_launcher_is_adopted_before_it_has_joined_its_cgroup(cgroup: Cgroup, launcher: Process) -> None:
    assert not cgroup.is_populated()
    adopted = process.adopt(launcher.pid, launcher.start_ticks, cgroup)
    assert adopted is not None
    adopted.signal(signal.SIGKILL)
    assert await adopted.wait() == -signal.SIGKILL


async def test_process_of_another_cgroup_is_not_adopted(cgroup: Cgroup, launcher: Process) -> None:
    other = Cgroup(cgroup.path.with_name("other"))
    assert process.adopt(launcher.pid, launcher.start_ticks, other) is None
    launcher.signal(signal.SIGCONT)
    await until(lambda: Path(f"/proc/{launcher.pid}/cmdline").read_bytes().startswith(b"sleep"))
    assert process.adopt(launcher.pid, launcher.start_ticks, other) is None


async def test_launcher_counts_neither_as_escaped_nor_as_missing(cgroup: Cgroup, launcher: Process) -> None:
    assert find_escape(INSTANCE, cgroup, NO_PIPE).message == ""


async def test_launcher_of_another_node_on_same_machine_is_ignored(cgroup: Cgroup, launcher: Process) -> None:
    other = Cgroup(cgroup.path.with_name("other"))
    assert has_message(find_escape(INSTANCE, other, NO_PIPE).message, "application.cgroup_empty")
