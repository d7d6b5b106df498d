"""A file system or a block device: does it answer, may it be written, is there space?

Everything that may wait for a disk happens in a process of its own, which is killed when it takes too long: hung
storage must not hang the agent. One that cannot even be killed is left behind, and no second one is sent after it.
"""

from __future__ import annotations

from hasys.model.errors import HasysError
from hasys.model.mounts import MOUNTINFO_PATH
from hasys.monitors.commands import MonitorCommandRunner
from hasys.monitors.mount import find_mount, read_mounts, write_error
from hasys.monitors.port import Check, CheckResult
from hasys.monitors.threads import ThreadRunner
from hasys.v1 import monitors_pb2 as mpb

PROBE_FILE = ".hasys-probe"
"""The file that a write look leaves on the volume: one block."""


class VolumeCheck(Check):
    def __init__(
        self, spec: mpb.VolumeMonitor, runner: MonitorCommandRunner, thread: ThreadRunner, table: str = MOUNTINFO_PATH
    ) -> None:
        self._spec = spec
        self._runner = runner
        self._thread = thread
        self._table = table

    async def run(self) -> CheckResult:
        if self._spec.device:
            return await self._check_device(self._spec.device)
        return await self._check_file_system(self._spec.path.rstrip("/") or "/")

    async def _check_device(self, device: str) -> CheckResult:
        """Read a block past every cache. A disk whose storage was taken away may still be there, with no bytes."""
        argv = ("dd", f"if={device}", "of=/dev/null", "bs=4096", "count=1", "iflag=direct")
        result = await self._runner.run(argv, env={"LC_ALL": "C"})
        if result.exit_code == 0 and result.output.startswith("0+0 records in"):
            return CheckResult(f"{device} has no data: the disk behind it is gone")
        return CheckResult("" if result.exit_code == 0 else f"{device} cannot be read", _last_line(result.output))

    async def _check_file_system(self, path: str) -> CheckResult:
        mount = await find_mount(path, read_mounts(self._table), self._thread)
        if mount is None:
            return CheckResult(f"nothing is mounted at {path}")
        if error := write_error(mount):
            return CheckResult(error)
        used = await self._used_percent(path)
        if self._spec.write:
            probe = f"{path if path != '/' else ''}/{PROBE_FILE}"
            argv = ("dd", "if=/dev/zero", f"of={probe}", "bs=512", "count=1", "conv=notrunc,fsync")
            result = await self._runner.run(argv)
            if result.exit_code != 0:
                return CheckResult(f"{path} cannot be written", _last_line(result.output), used, "%")
        limit = self._spec.used_limit if self._spec.HasField("used_limit") else 0
        is_full = limit and used >= limit
        return CheckResult(f"{path} is at or over {limit} % full" if is_full else "", f"{used:.0f} %", used, "%")

    async def _used_percent(self, path: str) -> float:
        """Percent of space, or of inodes when that is more, that ordinary users cannot have any more."""
        result = await self._runner.run(("stat", "--file-system", "--format", "%b %f %a %c %d", path))
        try:
            blocks, free, available, files, files_free = map(int, result.output.split())
        except ValueError:
            raise HasysError(f"{path} does not tell its space: {_last_line(result.output)}") from None
        space = 100.0 * (blocks - free) / max(1, blocks - free + available)
        return max(space, 100.0 * (files - files_free) / files if files else 0.0)


def _last_line(output: str) -> str:
    return next((line for line in reversed(output.splitlines()) if line.strip()), "")[:200]
