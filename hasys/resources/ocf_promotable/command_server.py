"""Install the Pacemaker commands for resource agents, and answer their calls on a Unix socket."""

import os
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path

import anyio
from anyio import to_thread
from anyio.abc import SocketListener, SocketStream, TaskGroup

from hasys.ocf.environment import SYSTEM_PATH
from hasys.resources.driver import TemporaryError
from hasys.resources.ocf_promotable import command_stub
from hasys.resources.ocf_promotable.commands import COMMANDS, FEATURE_SET, NOT_CONNECTED, Response
from hasys.util.files import replace_file

MAX_REQUEST_BYTES = 64 * 1024
REQUEST_TIMEOUT_SECONDS = 20.0

Handler = Callable[[str, Sequence[str]], Awaitable[Response]]
"""Executes a command line for a caller, which is the value of ``HASYS_OCF_CALLER`` in the action's environment."""


class CommandServer:
    """The server of one node. It starts when the first promotable resource needs it."""

    def __init__(self, directory: Path, socket_path: Path, handle: Handler, tasks: TaskGroup) -> None:
        """Create the server. The commands go into ``directory``, which is not below /run because that is noexec."""
        self._directory, self._socket_path = directory, socket_path
        self._handle, self._tasks = handle, tasks
        self._lock = anyio.Lock()
        self._is_listening = False

    async def ensure_listening(self) -> None:
        """Install the commands and start the server, unless that is done. Raise ``TemporaryError`` on failure."""
        async with self._lock:
            if self._is_listening:
                return
            try:
                await to_thread.run_sync(self._install_commands)
                listener = await anyio.create_unix_listener(self._socket_path)
                os.chmod(self._socket_path, 0o600)  # anyio's own mode needs glibc 2.32.
            except OSError as error:
                raise TemporaryError(f"{error.filename or self._socket_path}: {error.strerror}") from None
            self._tasks.start_soon(self._listen, listener)
            self._is_listening = True

    async def _listen(self, listener: SocketListener) -> None:
        async with listener:
            await listener.serve(self._serve)

    def environment(self, caller: str) -> dict[str, str]:
        """Return the variables that direct the commands of an action to this server."""
        return {
            "PATH": f"{self._directory}:{SYSTEM_PATH}",
            "HA_SBIN_DIR": str(self._directory),
            "HASYS_OCF_SOCKET": str(self._socket_path),
            "HASYS_OCF_CALLER": caller,
            "OCF_RESKEY_crm_feature_set": FEATURE_SET,
            "CIB_file": "/dev/null",  # A real command that is called by its full path then reaches no cluster.
            "SHELL": "/bin/bash",  # The agents' library runs crm_mon through $SHELL, with the syntax of bash.
        }

    def _install_commands(self) -> None:
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        program = self._directory / ".stub"
        content = f"#!{os.path.realpath(sys.executable)} -IS\n{Path(command_stub.__file__).read_text()}".encode()
        if not program.exists() or program.read_bytes() != content:  # A full disk must not fail every action.
            replace_file(program, content, 0o700, durable=False)
        for name in COMMANDS:
            with suppress(FileExistsError):
                (self._directory / name).symlink_to(program.name)

    async def _serve(self, stream: SocketStream) -> None:
        with suppress(anyio.BrokenResourceError, OSError), anyio.move_on_after(REQUEST_TIMEOUT_SECONDS):
            async with stream:
                request = b""
                async for chunk in stream:
                    request += chunk
                    if len(request) > MAX_REQUEST_BYTES:
                        return
                caller, *argv = request.decode(errors="replace").split("\0")
                response = await self._handle(caller, argv) if argv else Response(NOT_CONNECTED)
                errors = response.error and f"{argv[0]}: {response.error}\n"
                await stream.send(f"{response.status}\0{response.output}\0{errors}".encode())
