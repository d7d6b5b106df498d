"""Check that a file system or block device responds, is writable and has free space.

Every operation that can block on a disk runs in a separate process that is killed on timeout, so hung storage cannot
hang the agent. A process that cannot be killed is abandoned, and no other is started while it exists.
"""

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import last_line
from hasys.model.mount_table import MOUNTINFO_PATH
from hasys.monitors.base import Check, CheckResult
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.monitors.mount import explain_unwritable_mount, find_mount, read_mounts
from hasys.monitors.threads import SerialThreadRunner
from hasys.v1 import monitors_pb2 as mpb

PROBE_FILE = ".hasys-probe"
"""The one-block file that a write check leaves on the volume."""


class VolumeCheck(Check):
    """Checks either a block device or a mounted file system, depending on the spec."""

    def __init__(
        self,
        spec: mpb.VolumeMonitor,
        runner: MonitorCommandRunner,
        thread: SerialThreadRunner,
        table: str = MOUNTINFO_PATH,
    ) -> None:
        self._spec = spec
        self._runner = runner
        self._thread = thread
        self._table = table

    async def run(self) -> CheckResult:
        if self._spec.device:
            return await self._check_device_readable(self._spec.device)
        return await self._check_file_system(self._spec.path.rstrip("/") or "/")

    async def _check_device_readable(self, device: str) -> CheckResult:
        """Read one block, bypassing all caches. A device whose storage was removed can still exist with size zero."""
        argv = ("dd", f"if={device}", "of=/dev/null", "bs=4096", "count=1", "iflag=direct")
        result = await self._runner.run(argv, env={"LC_ALL": "C"})
        if result.exit_code == 0 and result.output.startswith("0+0 records in"):
            return CheckResult(msg("check.device_empty", t"{device} has no data: the underlying disk is gone"))
        return CheckResult(
            "" if result.exit_code == 0 else msg("check.device_unreadable", t"cannot read {device}"),
            last_line(result.output),
        )

    async def _check_file_system(self, path: str) -> CheckResult:
        mount = await find_mount(path, read_mounts(self._table), self._thread)
        if mount is None:
            return CheckResult(msg("check.not_mounted", t"nothing is mounted at {path}"))
        if error := explain_unwritable_mount(mount):
            return CheckResult(error)
        used = await self._space_or_inode_usage_percent(path)
        if self._spec.write:
            probe = f"{path if path != '/' else ''}/{PROBE_FILE}"
            argv = ("dd", "if=/dev/zero", f"of={probe}", "bs=512", "count=1", "conv=notrunc,fsync")
            result = await self._runner.run(argv)
            if result.exit_code != 0:
                return CheckResult(
                    msg("check.path_unwritable", t"cannot write to {path}"),
                    last_line(result.output),
                    used,
                    "%",
                )
        limit = self._spec.used_limit if self._spec.HasField("used_limit") else 0
        is_full = limit and used >= limit
        return CheckResult(
            msg("check.file_system_full", t"{path} is at least {limit} % full") if is_full else "",
            f"{used:.0f} %",
            used,
            "%",
        )

    async def _space_or_inode_usage_percent(self, path: str) -> float:
        """Return the percentage of space or of inodes, whichever is higher, that is unavailable to ordinary users."""
        result = await self._runner.run(("stat", "--file-system", "--format", "%b %f %a %c %d", path))
        try:
            blocks, free, available, files, files_free = map(int, result.output.split())
        except ValueError:
            raise HasysError(
                msg(
                    "check.free_space_unknown",
                    "cannot determine the free space of {path}: {output}",
                    path=path,
                    output=last_line(result.output),
                )
            ) from None
        space = 100.0 * (blocks - free) / max(1, blocks - free + available)
        return max(space, 100.0 * (files - files_free) / files if files else 0.0)
