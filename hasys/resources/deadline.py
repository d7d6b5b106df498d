"""A time limit for a start or a stop that begins again whenever the work makes progress."""

import logging
from collections.abc import Awaitable, Callable
from typing import Self

import anyio
from anyio.abc import TaskGroup

from hasys.linux import disk_work
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.resources.application.cgroup import Cgroup
from hasys.util.async_commands import run_abandonable

log = logging.getLogger(__name__)

MAX_POLL_SECONDS = 2.0
"""The longest interval between two checks for progress. Work that ends within the first one is never checked."""

type ProgressProbe = Callable[[], Awaitable[str]]
"""Describes the progress since its previous call, or returns "" if there was none."""


class Deadline:
    """The time at which work has made no progress for ``timeout`` seconds.

    The ``probe`` runs in the background inside an ``async with`` block. Without one, the deadline is fixed.
    ``on_overrun`` receives the timeout once, at the first progress after a fixed deadline would have passed.
    """

    def __init__(
        self,
        timeout: float,
        probe: ProgressProbe | None = None,
        on_progress: Callable[[str], None] = lambda _: None,
        on_overrun: Callable[[float], None] | None = None,
    ) -> None:
        self.timeout = timeout
        self.interval = min(MAX_POLL_SECONDS, timeout / 5)
        self.began = anyio.current_time()
        self.time = self.began + timeout
        self._probe, self._on_progress, self._on_overrun = probe, on_progress, on_overrun
        self._scope = anyio.CancelScope()
        self._tasks: TaskGroup | None = None
        self._watch_scope = anyio.CancelScope(shield=True)  # The block may shield its work from a cancellation too.

    async def __aenter__(self) -> Self:
        if self._probe is not None:
            self._tasks = await anyio.create_task_group().__aenter__()
            self._tasks.start_soon(self._watch, self._probe)
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._tasks is not None:
            self._watch_scope.cancel()
            self._tasks.cancel_scope.shield = True
            await self._tasks.__aexit__(None, None, None)  # Given the error of the block, it would wrap it in a group.

    @property
    def remaining(self) -> float:
        return self.time - anyio.current_time()

    def scope(self) -> anyio.CancelScope:
        """Return a scope that is cancelled at the deadline. Only the latest scope follows its changes."""
        self._scope = anyio.CancelScope(deadline=self.time)
        return self._scope

    def move_to(self, time: float) -> None:
        self.time = self._scope.deadline = time

    async def _watch(self, probe: ProgressProbe) -> None:
        with self._watch_scope:
            while True:
                await anyio.sleep(self.interval)
                try:
                    if progress := await probe():
                        self.move_to(max(self.time, anyio.current_time() + self.timeout))
                        self._on_progress(progress)
                        if self._on_overrun and anyio.current_time() > self.began + self.timeout:
                            on_overrun, self._on_overrun = self._on_overrun, None
                            on_overrun(self.timeout)
                except Exception:  # The work can still end in time.
                    log.exception("cannot check the progress of a start or stop")


def probe_counter(read: Callable[[], int]) -> ProgressProbe:
    """Return a probe that takes each change of a counter for progress."""
    count = read()

    async def probe() -> str:
        nonlocal count
        previous, count = count, read()
        return str(count) if count != previous else ""

    return probe


class DiskProbe:
    """A :data:`ProgressProbe` for processes whose work is to read and write data, such as a database that recovers.

    With ``unless_serving``, nothing counts while connections stay open. The work may then be that of clients,
    which never ends: a stop command may have failed to reach the server, or may wait for the clients to leave.
    """

    def __init__(self, cgroup: Cgroup, *, unless_serving: bool = False) -> None:
        self._cgroup, self._unless_serving = cgroup, unless_serving
        self._meter = disk_work.WorkMeter()
        self._is_connected = False

    @property
    def transferred(self) -> int:
        """The bytes that were read or written since the first call."""
        return self._meter.transferred

    async def __call__(self) -> str:
        if not (pids := self._cgroup.pids()):
            return ""
        threads = await run_abandonable(disk_work.sample_threads, pids)
        has_worked, was_connected = self._meter.update(threads, anyio.current_time()), self._is_connected
        if self._unless_serving:
            self._is_connected = await run_abandonable(disk_work.has_connections, pids)
        if not has_worked or (was_connected and self._is_connected):
            return ""
        size = format_bytes(self._meter.transferred)
        return msg("application.disk_progress", t"working on its data ({size} read or written)")
