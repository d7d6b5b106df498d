"""Watch the paths to a disk on a SAN, and end I/O that would otherwise wait forever for one of them.

A multipath map with ``queue_if_no_path`` holds all I/O while no path works. The file system then reports no error, its
users cannot be killed, and it cannot be unmounted, so the group could never move to a node that reaches the disk.

The state of a path comes from the kernel, which learns it from the transport and from the checks of multipathd. Nothing
here sends a command to the disk, so a disk that is merely slow never counts as lost.
"""

import logging
import re
from collections.abc import Awaitable, Callable, Sequence

import anyio

from hasys.linux.disks.luns import Lun, luns_of
from hasys.model.coded_messages import msg

log = logging.getLogger(__name__)

DEFAULT_TIMEOUT_SECONDS = 60.0
"""The default of ``mountTimeout``. It applies to a disk that is cleaned up without a driver."""
CHECK_SECONDS = 2.0
"""The interval between checks while a start or an unmount waits."""
COMMAND_TIMEOUT_SECONDS = 10.0
_FAILED_PATH = re.compile(r" (\d+:\d+) F ")
"""A failed path in the status line of a multipath map."""
_ACTIVE_PATH = re.compile(r" \d+:\d+ A ")

RunCommand = Callable[[tuple[str, ...], float], Awaitable[tuple[int | None, str]]]


class PathWatch:
    """The paths to one device on this node. The findings are those of the last :meth:`check`."""

    def __init__(self, device: str, run: RunCommand, is_shared: Callable[[str], bool] = lambda name: False) -> None:
        """``is_shared`` returns whether the map with a name also holds a file system that no group manages."""
        self._is_shared = is_shared
        self.timeout = DEFAULT_TIMEOUT_SECONDS
        """The seconds for which the device may be without a path. A failover of the storage takes some of them."""
        self.warning = ""
        """Which paths are down, or "" if none is."""
        self._device, self._run = device, run
        self._lost_at: float | None = None
        self._lost_luns: Sequence[Lun] = ()
        self._queueing_maps: set[str] = set()
        """The maps that are known to queue as configured. Another watch or agent may have changed any other."""
        self._disabled_maps: set[str] = set()
        """The maps whose queueing this watch has disabled."""

    @property
    def outage(self) -> str:
        """Why the device cannot be reached, or "" if it can."""
        return self.warning if self._lost_luns else ""

    async def check(self, number: str) -> None:
        """Update the findings for the device with this number, and let a map that has a path again queue again."""
        luns = luns_of(number)
        down = {lun: await self._find_down_paths(lun) for lun in luns}
        unreachable = [lun for lun in luns if len(down[lun]) == len(lun.paths)]
        self._lost_luns = [lun for lun in unreachable if not lun.is_mirrored]
        if not self._lost_luns:
            self._lost_at = None
        elif self._lost_at is None:
            self._lost_at = anyio.current_time()
        self.warning = self._describe([name for names in down.values() for name in names], luns)
        for lun in luns:
            if lun in unreachable:
                self._queueing_maps.discard(lun.map_name)
            elif lun.map_name and lun.map_name not in self._queueing_maps:
                await self._set_queueing(lun.map_name, "restorequeueing")
                self._queueing_maps.add(lun.map_name)

    async def fail_io_if_timed_out(self, number: str) -> bool:
        """Check the paths. Once an outage has lasted for the timeout, fail the waiting I/O and return True.

        The file system then loses what was not synced, as at a power loss.
        """
        await self.check(number)
        if self._lost_at is None or anyio.current_time() - self._lost_at < self.timeout:
            return False
        names = [lun.map_name for lun in self._lost_luns if lun.map_name]
        if any(map(self._is_shared, names)):  # That may be the root file system, which no later start would repair.
            return False
        self._disabled_maps.update(names)
        for name in names:
            await self._set_queueing(name, "disablequeueing")
        return True

    async def restore_queueing(self) -> None:
        """Let disabled maps queue again once they have a path. The device may be inactive or deleted by then."""
        for name in sorted(self._disabled_maps):
            has_path = _ACTIVE_PATH.search(await self._run_tool("dmsetup", "status", "--noflush", "--", name))
            if has_path and await self._set_queueing(name, "restorequeueing"):
                self._disabled_maps.discard(name)
                self._lost_at = None

    async def supervise[Result](self, number: str, work: Callable[[], Awaitable[Result]]) -> Result:
        """Do work that may wait for the disk, and call :meth:`fail_io_if_timed_out` before it and while it lasts."""

        async def keep_checking() -> None:
            while True:
                await anyio.sleep(CHECK_SECONDS)
                await self.fail_io_if_timed_out(number)

        await self.fail_io_if_timed_out(number)
        try:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(keep_checking)
                result = await work()
                tasks.cancel_scope.cancel()
        except ExceptionGroup as errors:  # The caller expects the error of the work itself.
            raise errors.exceptions[0] from None
        return result

    async def _find_down_paths(self, lun: Lun) -> list[str]:
        failed: list[str] = []
        if lun.map_name:
            failed = _FAILED_PATH.findall(await self._run_tool("dmsetup", "status", "--noflush", "--", lun.map_name))
        return [path.name for path in lun.paths if not path.is_online or path.number in failed]

    async def _set_queueing(self, map_name: str, verb: str) -> bool:
        """Ask multipathd, because it undoes a change that is made directly in the kernel."""
        output = (await self._run_tool("multipathd", verb, "map", map_name)).strip()
        if output != "ok":
            log.warning("%s: 'multipathd %s map %s' failed: %s", self._device, verb, map_name, output)
        return output == "ok"

    async def _run_tool(self, *argv: str) -> str:
        """Return the output of a tool, or why it cannot run. That must not fail a disk which works."""
        try:
            return (await self._run(argv, COMMAND_TIMEOUT_SECONDS))[1]
        except OSError as e:
            return str(e)

    def _describe(self, down: Sequence[str], luns: Sequence[Lun]) -> str:
        if self._lost_luns:
            return msg(
                "shared_disk.no_path",
                t"no path to {self._device} works on this node; check the storage network and 'multipath -ll'",
            )
        if not down:
            return ""
        return msg(
            "shared_disk.paths_down",
            "paths to {device} are down: {paths} ({count} of {total}); check the storage network",
            device=self._device,
            paths=", ".join(down),
            count=len(down),
            total=sum(len(lun.paths) for lun in luns),
        )
