"""A file that holds back space in a repository. restic must write a lock and an index before it can delete anything.

Only directories and SFTP servers have one. Other programs access it, because a share may hang.
"""

import logging
import re
import tempfile
from contextlib import suppress
from pathlib import Path

from hasys.features.backups.restic.access import ssh_command
from hasys.util import async_commands
from hasys.util.commands import IdleTimeout

log = logging.getLogger(__name__)

FILE_NAME = "hasys-reserve"
RESERVE_BYTES = 64 << 20
LOCAL_TIMEOUT, SFTP_TIMEOUT = IdleTimeout(120.0), 900.0
"""An idle ssh keeps sending keep-alives, so its limit is fixed."""


class Reserve:
    """The methods raise no errors. If the repository has a problem, restic's next run explains it better."""

    def __init__(self, location: str, secrets: Path) -> None:
        self._location, self._ssh = location, ssh_command(location, secrets)
        self._is_supported = bool(self._ssh) or location.startswith("/")
        self._path = re.sub(r"^sftp:(//[^/]*/|[^:\[]*(\[.*?\])?:)", "", location) + f"/{FILE_NAME}"

    async def fill(self) -> None:
        """Write the file unless it is there. If only a part fits, that part stays, so that no backup uses it up."""
        if not self._is_supported or await self._measure() >= RESERVE_BYTES:
            return
        await self.release()
        try:
            if self._ssh:
                with tempfile.TemporaryDirectory() as directory:
                    await self._write(f"{directory}/{FILE_NAME}")
                    await self._run_sftp(f"put {FILE_NAME}", directory)
            else:
                await self._write(self._path)
        except OSError as error:
            log.warning("%s: cannot reserve space: %s", self._location, error)

    async def release(self) -> bool:
        """Delete the file, and return whether there was one."""
        with suppress(OSError):
            if self._is_supported:
                await (self._run_sftp(f"rm {FILE_NAME}") if self._ssh else self._run("rm", self._path))
                return True
        return False

    async def _measure(self) -> int:
        with suppress(OSError, ValueError, IndexError):
            if self._ssh:
                return int((await self._run_sftp(f"ls -ln {FILE_NAME}")).splitlines()[-1].split()[4])
            return int(await self._run("stat", "--format=%s", self._path))
        return 0

    async def _write(self, path: str) -> None:
        """The data is random, because a server that compresses would reserve nothing for zeros."""
        size = f"count={RESERVE_BYTES}", "iflag=count_bytes,fullblock"
        await self._run("dd", "if=/dev/urandom", f"of={path}", "bs=1M", *size, "conv=excl")

    async def _run(self, *argv: str) -> str:
        return (await async_commands.run(argv, timeout=LOCAL_TIMEOUT, cwd="/", key=self._path)).stdout

    async def _run_sftp(self, command: str, local_directory: str = "/") -> str:
        _, *options, host = self._ssh
        directory = re.sub(r"[^\w/]", r"\\\g<0>", self._path.removesuffix(FILE_NAME))
        argv, script = ("sftp", "-b-", *options, f"[{host}]"), f"cd -- {directory}\n{command}\n".encode()
        return (await async_commands.run(argv, timeout=SFTP_TIMEOUT, stdin=script, cwd=local_directory)).stdout
