"""Test the handle of a child process when several tasks ask for its exit."""

import os
import select
import subprocess
from collections.abc import Iterator

import anyio
import pytest

from hasys.linux import syscalls
from hasys.linux.procfs import started_at
from hasys.resources.application.process import Process


@pytest.fixture
def child() -> Iterator[subprocess.Popen[bytes]]:
    """Yield a process that exits with the status 3 when its input is closed."""
    with subprocess.Popen(["sh", "-c", "read line; exit 3"], stdin=subprocess.PIPE) as process:
        yield process


@pytest.mark.anyio
async def test_polling_an_awaited_process_leaves_its_descriptor_to_the_waiter(child: subprocess.Popen[bytes]) -> None:
    pidfd = syscalls.pidfd_open(child.pid)
    process, codes = Process(child.pid, pidfd, 0), []

    async def wait() -> None:
        codes.append(await process.wait())

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(wait)
        await anyio.wait_all_tasks_blocked()
        child.stdin.close()
        select.select([pidfd], [], [], 10)  # The event loop must not see the exit first.
        assert process.has_exited()
        os.fstat(pidfd)  # A closed number would be reused while the event loop still watches it.

    assert codes == [3]
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(pidfd)


@pytest.mark.anyio
async def test_exit_status_is_known_on_a_kernel_without_p_pidfd(
    child: subprocess.Popen[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(syscalls, "P_PIDFD", 99)  # The kernel rejects an unknown ID type with EINVAL.
    process = Process(child.pid, syscalls.pidfd_open(child.pid), started_at(child.pid))
    child.stdin.close()
    assert await process.wait() == 3
