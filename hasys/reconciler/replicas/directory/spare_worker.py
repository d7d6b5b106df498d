"""Load the next directory worker of a group before the group leaves this node.

A primary worker exits when its group moves, and the new primary completes no write until the next worker on this node
has connected. Most of a worker's start is the loading of its code, which a spare worker does while the service still
runs. It touches no file until it is activated, and exits when its connection to the agent closes.
"""

import logging
import os
from contextlib import suppress

import anyio
from anyio import to_thread
from anyio.abc import SocketListener, SocketStream

from hasys.directories.paths import spare_socket_path
from hasys.directories.worker_client import WorkerGone, worker_command
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.reconciler.replicas.directory.message_conversion import DirectoryContext
from hasys.resources.application.cgroup import AGENT_DIR, Cgroup
from hasys.resources.application.output_files import REPLICA_GROUP_PREFIX, pipe_path
from hasys.resources.application.process import CommandSpec, Process, start

log = logging.getLogger(__name__)

LOAD_TIMEOUT_SECONDS = 10.0
"""The time that a spare worker may take to load."""
EXIT_POLL_SECONDS = 0.1
"""The interval at which a loading worker is checked for an exit."""
IDLE_TIMEOUT_SECONDS = 300.0
"""The time after which an unused spare worker is ended."""


class SpareWorker:
    """At most one loaded worker process of a group. Without one, the next worker merely starts later."""

    def __init__(self, context: DirectoryContext, group: str, output_name: str) -> None:
        self._context, self._group, self._output_name = context, group, output_name
        self._loaded: tuple[Process, SocketStream] | None = None
        self._load_ended: anyio.Event | None = None
        """The event that is set when the process has loaded or failed, or None if there is no process."""
        self._scope = anyio.CancelScope()

    async def load(self) -> None:
        """Start the process unless there is one, and wait until it has loaded or failed."""
        if self._load_ended is None:
            self._load_ended, self._scope = anyio.Event(), anyio.CancelScope()
            self._context.tasks.start_soon(self._keep_process, self._load_ended)
        await self._load_ended.wait()

    async def activate(self, cgroup: Cgroup) -> Process | None:
        """Make the process the group's worker in ``cgroup`` and return it, or return None if that is not possible."""
        if self._load_ended is None:
            return None
        await self._load_ended.wait()
        try:
            if self._loaded is None or self._loaded[0].has_exited():
                return None
            process, stream = self._loaded
            cgroup.create()
            # The kernel may take several milliseconds to move a process.
            await to_thread.run_sync(cgroup.procs_file.write_text, str(process.pid))
            await stream.send(b"1")
        except OSError, anyio.BrokenResourceError, anyio.ClosedResourceError:
            return None
        finally:
            self.discard()
        return process

    def discard(self) -> None:
        """Close the connection to the process, which then exits unless it has been activated."""
        self._scope.cancel()

    async def _keep_process(self, load_ended: anyio.Event) -> None:
        process: Process | None = None
        path = spare_socket_path(self._context.local.run_dir, self._group)
        try:
            with self._scope, anyio.move_on_after(LOAD_TIMEOUT_SECONDS) as timeout:
                async with await anyio.create_unix_listener(path) as listener:
                    os.chmod(path, 0o600)  # anyio's own mode needs glibc 2.32.
                    process = await self._start_process()
                    async with await _accept(listener, process) as stream:
                        self._loaded, timeout.deadline = (process, stream), anyio.current_time() + IDLE_TIMEOUT_SECONDS
                        load_ended.set()
                        await anyio.sleep_forever()
        except (HasysError, OSError) as e:
            log.info("%s: cannot start a spare directory worker: %s", self._group, e)
        finally:
            self._loaded = self._load_ended = None
            load_ended.set()
            with suppress(OSError):
                path.unlink()
        if process is not None:
            await process.wait()

    async def _start_process(self) -> Process:
        """Start the process in the agent's cgroup, because the worker's must be empty before the group is released."""
        context = self._context
        log_file = context.outputs.ensure_file(f"{REPLICA_GROUP_PREFIX}{self._group}", self._output_name)
        command = CommandSpec((*worker_command(context.local.run_dir, self._group), "--spare"))
        return await start(command, Cgroup(context.base_cgroup.path / AGENT_DIR), pipe_path(log_file))


async def _accept(listener: SocketListener, process: Process) -> SocketStream:
    """Return the connection of the process. Raise :class:`WorkerGone` if it exits without connecting."""
    while not process.has_exited():
        with anyio.move_on_after(EXIT_POLL_SECONDS):
            return await listener.accept()
    raise WorkerGone(msg("directory_worker.exited", "the directory worker has exited"))
