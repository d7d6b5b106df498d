"""Check and release shared disks for the guard.

The guard never waits for a disk itself. Forked processes do the waiting.
"""

import time
from collections.abc import Callable
from pathlib import Path

from hasys.guard.fence_plan_entries import MountEntry
from hasys.linux.disks import disk_operations
from hasys.linux.disks.device import Disk
from hasys.linux.disks.forced_unmount import FENCE, ReleaseResult
from hasys.linux.disks.forked_worker import ForkedWorker, ProgressCallback
from hasys.model import mount_table
from hasys.model.coded_messages import concat, msg
from hasys.model.value_class import value_class

PROBE_WAIT_SECONDS = 0.02
"""How long the guard blocks for the result of a probe. A healthy disk answers many times over in this time."""
PROBE_MAX_AGE_SECONDS = 1.0
"""The age after which the result of a probe is discarded. A disk without a result counts as in use."""
UNMOUNT_STALL_SECONDS = 2.0
"""The time without progress after which the unmounting process is reported as waiting for the disk."""


@value_class
class ReleaseProgress:
    """The progress of releasing one disk."""

    done: bool
    text: str = ""
    """What blocks the release.

    Once the release is done, the text is set only if the file system was shut down instead of unmounted, and says why.
    """


class DiskReleaser:
    """Probes and releases disks in forked processes, with at most one process per disk and operation.

    A process that hangs in the kernel is left there, and no second one is started.
    """

    def __init__(self, node: str, clock: Callable[[], float] = time.monotonic) -> None:
        self._node, self._clock = node, clock
        self._probes: dict[tuple[str, str], ForkedWorker] = {}
        self._releases: dict[tuple[str, str], ForkedWorker] = {}

    def is_in_use(self, entry: MountEntry) -> bool:
        """Return whether the kernel still uses the disk. A probe without a timely result counts as yes."""
        if not entry.permitted:
            return _is_visibly_mounted(entry)
        key = entry.number or entry.device, entry.path
        worker = self._probes.pop(key, None)
        if worker is None or (worker.poll() and self._clock() - worker.started_at > PROBE_MAX_AGE_SECONDS):
            worker = ForkedWorker(lambda _: _probe(entry), self._clock)
        if not worker.wait(PROBE_WAIT_SECONDS):
            self._probes[key] = worker
            return True
        return worker.result != ReleaseResult.FREE.value

    def release(self, entry: MountEntry) -> ReleaseProgress:
        """Start to release the disk, or return the progress of the running release. Never block."""
        if not entry.permitted and not _is_visibly_mounted(entry):
            return ReleaseProgress(True)
        key = entry.number or entry.device, entry.path
        worker = self._releases.pop(key, None) or ForkedWorker(lambda report: _release(entry, report), self._clock)
        if worker.poll() and worker.result == ReleaseResult.FREE.value:
            return ReleaseProgress(True)
        if worker.ended and worker.result == ReleaseResult.SHUT_DOWN.value:
            summary = msg(
                "guard_fence.file_system_shut_down",
                t"{self._node} cannot unmount {entry.device}, so the file system was shut down to stop writes",
            )
            return ReleaseProgress(
                True,
                msg(
                    "guard_fence.restart_advice",
                    "{message}: {cause}; restart {node} when convenient",
                    message=summary,
                    cause=worker.progress,
                    node=self._node,
                ),
            )
        if not worker.ended:
            self._releases[key] = worker
        return ReleaseProgress(
            False,
            msg(
                "guard_fence.disk_in_use",
                "{node} still uses {device}: {cause}",
                node=self._node,
                device=entry.device,
                cause=self._describe_progress(worker),
            ),
        )

    def _describe_progress(self, worker: ForkedWorker) -> str:
        if self._clock() - worker.last_output_at > UNMOUNT_STALL_SECONDS:
            return msg("guard_fence.unmount_stalled", "the unmount waits for the disk") + (
                concat(" (", worker.progress, ")") if worker.progress else ""
            )
        return worker.progress or msg("guard_fence.unmounting", "unmount in progress")


def _disk_of(entry: MountEntry) -> Disk:
    return Disk(entry.device, entry.number, entry.seq)


def _probe(entry: MountEntry) -> str:
    in_use = disk_operations.LinuxDiskOperations(_disk_of(entry), entry.path).is_in_use()
    return str((ReleaseResult.IN_USE if in_use else ReleaseResult.FREE).value)


def _release(entry: MountEntry, report: ProgressCallback) -> str:
    result, _ = disk_operations.release_disk(_disk_of(entry), entry.path, FENCE, report)
    return str(result.value)


def _is_visibly_mounted(entry: MountEntry) -> bool:
    """Return whether the disk is in the mount table of this namespace.

    That is sufficient for a disk that this node was never permitted to mount.
    """
    table = mount_table.parse_mountinfo(Path(mount_table.MOUNTINFO_PATH).read_text(errors="surrogateescape"))
    return any(mount_table.is_mount_of(m, entry.device, _disk_of(entry).current_device_number) for m in table)
