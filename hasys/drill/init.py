"""Units of systemd in a drill: process 1 behind the walls is a systemd of the drill's own.

It knows the units of the machine, and starts none of them by itself. The machine's systemd cannot be reached.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import NoReturn

import anyio

from hasys.model.errors import Refused
from hasys.resources.port import TemporaryError
from hasys.resources.systemctl import QUERY_TIMEOUT_SECONDS, Systemctl

BOOT_TIMEOUT_SECONDS = 60.0
"""Seconds for its start, on a machine that is busy."""
MIN_CALL_TIMEOUT_SECONDS = 30.0
"""Seconds for an answer: a drill is behind everything else on its machine."""
_SYSTEMD_PATHS = ("/usr/lib/systemd/systemd", "/lib/systemd/systemd")
_UNIT_DIRECTORY = Path("/run/systemd/system")
_TARGET = "hasys-drill.target"
_NO_DEFAULT_DEPENDENCIES = "[Unit]\nDefaultDependencies=no\n"
"""Else a service that a socket starts would bring the boot of a whole machine with it."""
_UNIT_FILES = {
    _TARGET: f"{_NO_DEFAULT_DEPENDENCIES}Wants=systemd-journald.service systemd-journald-dev-log.socket\n",
    "service.d/00-hasys-drill.conf": f"{_NO_DEFAULT_DEPENDENCIES}[Service]\nEnvironment=HASYS_DRILL=1\n",
    "socket.d/00-hasys-drill.conf": _NO_DEFAULT_DEPENDENCIES,
}


def exec_systemd() -> NoReturn:
    """This process, the first one behind the walls. Raises :class:`Refused`, ``OSError``."""
    program = next(filter(os.path.exists, _SYSTEMD_PATHS), None)
    if program is None:
        raise Refused("a SystemdUnit needs systemd, which is not installed on this node")
    for name, text in _UNIT_FILES.items():
        (_UNIT_DIRECTORY / name).parent.mkdir(parents=True, exist_ok=True)
        (_UNIT_DIRECTORY / name).write_text(text)
    null_fd = os.open("/dev/null", os.O_RDWR)
    for fd in range(3):  # what it says is not for the agent
        os.dup2(null_fd, fd)
    argv = (program, f"--unit={_TARGET}", "--log-target=null", "--show-status=no")
    os.execve(program, argv, {"container": "hasys", "PATH": os.environ["PATH"]})  # noqa: S606  that very program


class SandboxSystemctl(Systemctl):
    """The systemd of a drill. It starts a unit and the services and sockets that this one requires, and leaves out the
    rest: the network is there, and no disk will come."""

    async def wait_for_boot(self) -> None:
        """Wait for it. Raises ``TemporaryError``."""
        with anyio.move_on_after(BOOT_TIMEOUT_SECONDS):
            while True:
                try:
                    if (await self.call("is-system-running", "--wait", timeout=BOOT_TIMEOUT_SECONDS))[1] in (
                        "running",
                        "degraded",
                    ):
                        return
                except TemporaryError:
                    pass
                await anyio.sleep(0.05)
        raise TemporaryError(f"systemd did not start behind the walls within {BOOT_TIMEOUT_SECONDS:g} s")

    async def call(self, *words: str, timeout: float = QUERY_TIMEOUT_SECONDS) -> tuple[int, str]:
        """See :class:`Systemctl`."""
        if words[0] != "start":
            return await super().call(*words, timeout=timeout)
        order: dict[str, None] = {}
        for unit in words[words.index("--") + 1 :]:
            await self._add_with_requirements(unit, set(), order)
        for unit in order:
            code, output = await super().call("start", "--job-mode=ignore-dependencies", "--", unit, timeout=timeout)
            if code:
                return code, output if unit == words[-1] else f"it requires {unit}: {output}"
        return 0, ""

    async def _run(self, timeout: float, *words: str) -> tuple[int, str]:
        return await super()._run(max(timeout, MIN_CALL_TIMEOUT_SECONDS), *words)

    async def _add_with_requirements(self, unit: str, visited: set[str], order: dict[str, None]) -> None:
        """Put it behind what it requires."""
        if unit in visited:
            return
        visited.add(unit)
        _, text = await self._run(QUERY_TIMEOUT_SECONDS, "show", "--property=Requires,BindsTo", "--value", "--", unit)
        for other in text.split():
            if other.endswith((".service", ".socket")):
                await self._add_with_requirements(other, visited, order)
        order[unit] = None
