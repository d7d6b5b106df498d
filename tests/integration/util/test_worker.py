"""Test the child process that keeps users' files from holding up its parent."""

import logging
import os
import select
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import anyio
import pytest
from anyio import to_thread

from hasys.linux import syscalls
from hasys.util import commands, worker, worker_child
from hasys.util.worker import Worker, WorkerFailed
from tests.support.messages import pattern

Start = Callable[[Callable[[], Any]], Worker[Any]]


@pytest.fixture
def start(monkeypatch: pytest.MonkeyPatch) -> Iterator[Start]:
    monkeypatch.setattr(commands, "KILL_TIMEOUT_SECONDS", 60)  # The exit status must arrive on a busy machine too.
    workers: list[Worker[Any]] = []
    yield lambda create: workers.append(Worker(create)) or workers[-1]
    for each in workers:
        each.close()


@pytest.fixture
def pipe(tmp_path: Path) -> Path:
    """Return a named pipe. Opening it for writing returns once a reader waits."""
    os.mkfifo(tmp_path / "app.conf")
    return tmp_path / "app.conf"


def test_state_stays_and_errors_and_logs_reach_the_parent(start: Start, caplog: pytest.LogCaptureFixture) -> None:
    child = start(list)
    child.call(list.append, logging.getLogger("child"))
    with pytest.raises(IndexError):
        child.call(list.pop, 5)
    assert child.call(len) == 1
    start(partial(logging.getLogger, "child")).call(logging.Logger.warning, "100%s", "%")
    assert caplog.record_tuples == [("child", logging.WARNING, "100%")]


def test_file_that_hangs_is_named_and_the_next_call_works(
    start: Start, pipe: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    child = start(partial(Path, pipe))
    with ThreadPoolExecutor(1) as threads:
        reading = threads.submit(child.call, Path.read_bytes)
        with pipe.open("wb"), monkeypatch.context() as patch:
            patch.setattr(worker, "STALL_SECONDS", 0.001)
            with pytest.raises(WorkerFailed, match=pattern("worker.timeout", subject=str(pipe))):
                reading.result()
    assert child._child is not None
    child._child._process.wait()
    assert child.call(Path.is_fifo)


def test_memory_is_limited(start: Start) -> None:
    with pytest.raises(WorkerFailed, match=pattern("worker.memory")):
        start(partial(int, worker_child.MAX_MEMORY_BYTES)).call(bytearray)


def test_child_that_cannot_be_killed_gets_no_successor(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    child = start(partial(int, 3))
    monkeypatch.setattr(subprocess.Popen, "poll", lambda _: None)
    errors = []
    for function in (os._exit, str):
        with pytest.raises(WorkerFailed, match=pattern("worker.ended")) as failure:
            child.call(function)
        errors.append((str(failure.value), child._child))
    assert errors[0] == errors[1]


def test_child_of_another_version_asks_for_a_restart(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker, "__version__", "0.0.1")
    with pytest.raises(WorkerFailed, match=pattern("worker.upgraded")):
        start(list).call(len)


@pytest.mark.anyio
async def test_cancelled_call_does_not_answer_the_next_one(start: Start, pipe: Path) -> None:
    child = start(partial(Path, pipe))
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(child.run, Path.read_bytes)
        writer = await to_thread.run_sync(pipe.open, "wb")
        tasks.cancel_scope.cancel()
    writer.close()
    assert await child.run(str) == str(pipe)


def test_child_that_hangs_ends_with_its_parent(pipe: Path) -> None:
    script = (
        "import pathlib, sys; from hasys.util.worker import Worker\n"
        "child = Worker(pathlib.Path(sys.argv[1]).resolve)\n"
        "child.call(str); print(child._child._process.pid, flush=True); child.call(pathlib.Path.read_bytes)"
    )
    with subprocess.Popen([sys.executable, "-c", script, pipe], stdout=subprocess.PIPE) as parent:
        assert parent.stdout is not None
        with open(syscalls.pidfd_open(int(parent.stdout.readline())), "rb", buffering=0) as child, pipe.open("wb"):
            parent.kill()
            assert select.select([child], [], [], 60)[0]
