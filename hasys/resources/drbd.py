"""DRBD on this machine, as a driver needs it: read from the kernel, never remembered; changed by ``drbdadm`` alone."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from hasys import drbd
from hasys.drbd import DrbdPaths
from hasys.model.drbd import Volume
from hasys.model.errors import HasysError
from hasys.resources.programs import CommandHung, CommandRunner

STATUS_TIMEOUT_SECONDS = 10.0
"""Seconds that DRBD may take to say how it is."""
DEMOTE_TIMEOUT_SECONDS = 30.0
"""Seconds that it may take to step back where no driver is asked."""


class DrbdAdmin:
    def __init__(self, paths: DrbdPaths | None = None) -> None:
        self._paths = paths or DrbdPaths()
        self._runner = CommandRunner()

    async def status(self, resource: str, device: str) -> Volume:
        """The volume as it is now. Raises ``drbd.Down`` where nothing of it can be Primary, else ``HasysError``."""
        return await drbd.read_volume(resource, device, self._run, self._paths)

    async def set_role(self, role: str, resource: str, timeout: float) -> str:
        """Make it ``primary`` or ``secondary`` within so many seconds. Never by force: what that may lose is for
        people to decide. Returns why not; "" when done. Raises ``HasysError``."""
        code, output = await self._run((self._paths.program("drbdadm"), role, resource), timeout)
        if code == 0:
            return ""
        lines = [line.strip() for line in output.splitlines()]
        error = next((line for line in reversed(lines) if line and not line.startswith("Command '")), "no reason given")
        return f"drbdadm {role} {resource}: {error[:200]} (exit status {code})"

    async def demote_stray(
        self, resource: str, device: str, kill_holders: Callable[[], Awaitable[object]] | None = None
    ) -> str:
        """The volume is Primary where it must not be: it steps back unless it is in use; ``kill_holders`` ends who uses it.
        Returns what was found."""
        try:
            if not (await self.status(resource, device)).is_primary:
                return ""
            error = await self.set_role("secondary", resource, DEMOTE_TIMEOUT_SECONDS)
            if error and kill_holders is not None:
                await kill_holders()
                error = await self.set_role("secondary", resource, DEMOTE_TIMEOUT_SECONDS)
        except HasysError:  # nothing of it is up, or nobody can tell
            return ""
        return f"{resource} was Primary" + (f" and stays so: {error}" if error else "")

    async def _run(self, argv: tuple[str, ...], timeout: float = STATUS_TIMEOUT_SECONDS) -> tuple[int | None, str]:
        """Raises ``HasysError`` when it does not end: a program that hangs in the kernel is given up."""
        try:
            code, output = await self._runner.run(argv, timeout)
        except CommandHung as e:
            raise HasysError(f"an earlier question to DRBD ({e})") from None
        except OSError as e:
            raise HasysError(f"{argv[0]}: {e.strerror}: install drbd-utils on this node") from None
        if code is None:
            raise HasysError(f"{argv[0]} did not answer within {timeout:g} s")
        return code, output
