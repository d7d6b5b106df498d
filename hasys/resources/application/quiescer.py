"""Keep an Application from writing while a backup clones its data.

The commands run in :mod:`hasys.resources.application.quiesce_process`. That process is in the application's cgroup, so
it outlives the agent, and a fence kills it together with the program. Each one ends with a thaw, so a new one may
replace it at any time. See docs/development/architecture/backups.md.
"""

import json
import logging
import os
import socket
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from pathlib import Path
from typing import Any, Protocol

import anyio
from anyio.abc import SocketAttribute, SocketStream, TaskGroup
from anyio.streams.buffered import BufferedByteReceiveStream

from hasys.api.schema.kinds import Resource
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.linux.cgroup import QUIESCE_DIR
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import best_error_line
from hasys.model.log_format import redact_log
from hasys.resources.application import process
from hasys.resources.application.cgroup import HUNG_AFTER_SECONDS, Cgroup
from hasys.resources.application.process import CommandSpec, Process
from hasys.resources.application.quiesce_process import DONE
from hasys.resources.application.script_runner import ScriptResult
from hasys.resources.application.service_interface import Service
from hasys.resources.driver import DriverContext, ResourceInstance, TemporaryError
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

COMMAND = (sys.executable, "-P", "-m", "hasys.resources.application.quiesce_process")
MARGIN_SECONDS = 10.0
"""The time that the process may need besides its commands."""
THAW_WAIT_SECONDS = 10.0
"""How long a stop or a migration waits for a thaw. A program that hangs must not delay them any further."""
RELAUNCH_SECONDS = 5.0
"""The pause after a process that could not be started, or that died although it was only to thaw."""
MAX_LINE_BYTES, MAX_DETAIL_CHARS = 1 << 16, 200
_SOCKET_ERRORS = (OSError, anyio.BrokenResourceError, anyio.IncompleteRead)


class Quiescing(Protocol):
    """The agent's service that connects backups to the applications, on whichever node they run."""

    tasks: TaskGroup

    def socket_path(self, instance: ResourceInstance) -> Path: ...

    def offer(self, instance: ResourceInstance, quiescer: Quiescer) -> AbstractContextManager[None]:
        """Let backups use the quiescer during the block."""

    def hold(self, application: Resource) -> AbstractAsyncContextManager[None]:
        """Like :meth:`Quiescer.hold`, on the node that runs the application."""


class Quiescer:
    """Runs the ``quiesce`` commands of one Application for its driver."""

    def __init__(self, context: DriverContext, service: Service, spec: pb.Quiesce, quiescing: Quiescing) -> None:
        self._context, self._service, self._spec, self._quiescing = context, service, spec, quiescing
        self._timeout, self.limit = duration_field_seconds(spec, "timeout"), duration_field_seconds(spec, "limit")
        self._cgroup = Cgroup(service.paths.cgroup.path / QUIESCE_DIR)
        self._launch_lock, self._hold_lock = anyio.Lock(), anyio.Lock()
        self._is_offered = False
        self._permit_wait = anyio.CancelScope()
        self._freezer_exit: anyio.Event | None = None
        """The exit of the latest process, if that was to freeze the program."""
        self._launches = 0
        self._stream: SocketStream | None = None

    @contextmanager
    def offer(self) -> Iterator[None]:
        """Allow freezes while the program runs, and end one that is in progress afterward.

        The program is thawed first. It may have migrated while it was frozen, or an earlier agent may have frozen it.
        """
        self._is_offered = True
        self._quiescing.tasks.start_soon(self._thaw)
        try:
            with self._quiescing.offer(self._context.instance, self):
                yield
        finally:
            self._end_offer()

    def _end_offer(self) -> None:
        self._is_offered = False
        self._permit_wait.cancel()
        if self._stream is not None:
            with suppress(OSError):
                self._stream.extra(SocketAttribute.raw_socket).shutdown(socket.SHUT_WR)  # noqa: S610

    async def withdraw(self, *, force: bool = False) -> None:
        """End the offer before a stop or a migration, and wait for the thaw. No process starts later than this."""
        self._end_offer()
        async with self._launch_lock:
            with anyio.move_on_after(0 if force else THAW_WAIT_SECONDS):
                if self._freezer_exit is not None:
                    await self._freezer_exit.wait()

    @asynccontextmanager
    async def hold(self) -> AsyncIterator[None]:
        """Freeze the program for the block, or until its limit.

        Raises ``HasysError`` before the block if the freeze fails, and after it if the freeze has not lasted.
        """
        if self._hold_lock.locked():
            raise TemporaryError(msg("quiesce.busy", "another backup is freezing it"))
        async with self._hold_lock, await self._connect() as stream:
            self._stream, lines = stream, BufferedByteReceiveStream(stream)
            try:
                if not self._is_offered:
                    raise not_running()
                await self._receive_result(lines, "freeze")
                yield
                with suppress(*_SOCKET_ERRORS):  # The result says why the process no longer listens.
                    await stream.send(DONE)
                if not (await self._receive_result(lines, "thaw"))["in_time"]:
                    raise expired(self.limit) if self._is_offered else not_running()
            finally:
                self._stream = None

    async def _connect(self) -> SocketStream:
        try:
            path = self._quiescing.socket_path(self._context.instance)
            with anyio.fail_after(MARGIN_SECONDS):
                async with await anyio.create_unix_listener(path) as listener:
                    await self._launch(str(path))
                    return await listener.accept()
        except _SOCKET_ERRORS:
            raise _process_failed() from None

    async def _receive_result(self, lines: BufferedByteReceiveStream, name: str) -> dict[str, Any]:
        try:
            with anyio.fail_after(self._timeout + MARGIN_SECONDS):
                result: dict[str, Any] = json.loads(await lines.receive_until(b"\n", MAX_LINE_BYTES))
        except _SOCKET_ERRORS:
            raise _process_failed() from None
        if result["code"] != 0:
            detail = best_error_line(redact_log(result["output"]))[:MAX_DETAIL_CHARS]
            cause = ScriptResult(result["code"], self._timeout).describe(detail)
            raise TemporaryError(msg("application.script_failed", "{script} script: {cause}", script=name, cause=cause))
        return result

    async def _thaw(self) -> None:
        try:
            await self._launch("")
        except HasysError as error:
            if self._is_offered:
                log.warning("%s: cannot run the thaw command: %s", self._context.instance.name, error)

    async def _launch(self, socket_path: str) -> None:
        """Replace the process. Without a socket, the new one only thaws. Raises ``HasysError``."""
        request = {"freeze": list(self._spec.freeze), "thaw": list(self._spec.thaw), "socket": socket_path}
        request_text = json.dumps({**request, "timeout": self._timeout, "limit": self.limit})
        environment = {name: os.environ[name] for name in ("PYTHONPATH",) if name in os.environ}
        command = CommandSpec((*COMMAND, request_text), environment=environment | self._service.paths.environment())
        async with self._launch_lock:
            with anyio.CancelScope() as self._permit_wait:
                if self._is_offered:
                    await self._context.wait_for_permit()
            if not self._is_offered:
                raise not_running()
            with anyio.CancelScope(shield=True):  # The earlier process may not have thawed the program yet.
                self._freezer_exit = None
                self._launches += 1
                with suppress(TemporaryError):  # A command that hangs on a disk must not prevent the thaw.
                    await self._cgroup.destroy(HUNG_AFTER_SECONDS)
                try:
                    child = await process.start(command, self._cgroup, self._service.output_pipe)
                except HasysError:
                    self._quiescing.tasks.start_soon(self._relaunch, self._launches, RELAUNCH_SECONDS)
                    raise
            exited = anyio.Event()
            self._freezer_exit = exited if socket_path else None
            self._quiescing.tasks.start_soon(self._reap, child, exited, self._launches)

    async def _reap(self, child: Process, exited: anyio.Event, launch: int) -> None:
        code = await child.wait()
        exited.set()
        if code != 0:  # It was killed, as for lack of memory.
            await self._relaunch(launch, 0 if exited is self._freezer_exit else RELAUNCH_SECONDS)

    async def _relaunch(self, launch: int, delay: float) -> None:
        """Thaw the program, unless a later launch has taken over that duty."""
        await anyio.sleep(delay)
        if launch == self._launches:
            await self._thaw()


def not_running() -> TemporaryError:
    return TemporaryError(msg("quiesce.not_running", "it is not running, or is being stopped or moved"))


def expired(limit: float) -> TemporaryError:
    return TemporaryError(msg("quiesce.expired", "the clone was not complete within {seconds:g} s", seconds=limit))


def _process_failed() -> TemporaryError:
    return TemporaryError(msg("quiesce.process_failed", "the process that runs its commands does not respond"))
