"""The read-only views that protect the replicas from early in a boot until their workers start.

Without them, a cron job or a timer that catches up after a power outage changes every replica, and none can serve.
"""

import logging
import os
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from hasys.directories.clone import location as clones
from hasys.directories.paths import METADATA_DIR
from hasys.directories.storage import sole_writer_tracking, standby_read_only_mount, uninstall_cleanup
from hasys.directories.storage.local_replica import is_replica_managed
from hasys.directories.storage.scratch_layers import OfferedDirectory, ScratchLayers
from hasys.model.errors import Refused
from hasys.util import dataclass_json
from hasys.util.files import ensure_private_directory, replace_file
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

DISK_WAIT_SECONDS = 10.0
"""How long a boot waits for the disk of a replica. systemd itself does not wait for a mount with ``nofail``."""


def directories_of(
    node: str, groups: Iterable[pb.Group], resources: Iterable[pb.ReplicatedDirectory]
) -> list[OfferedDirectory]:
    """Return the directories of which the node must keep a replica."""
    own = {group.metadata.name for group in groups if any(entry.name == node for entry in group.spec.nodes)}
    hidden = pb.ReplicatedDirectorySpec.Hidden
    return [
        OfferedDirectory(item.metadata.group, item.metadata.name, item.spec.path, item.spec.standby == hidden)
        for item in resources
        if item.metadata.group in own and not item.metadata.HasField("deleting")
    ]


def directories_among(node: str, objects: Collection[pb.Object]) -> list[OfferedDirectory]:
    """Like :func:`directories_of`, for objects of any kind."""
    return directories_of(node, (obj.group for obj in objects), (obj.replicated_directory for obj in objects))


def mount_all(data_dir: Path, run_dir: Path, directories: Iterable[OfferedDirectory]) -> None:
    """Cover the directories that hold a replica, unless their group was handled in this boot. Raises ``OSError``."""
    handled = uninstall_cleanup.recorded_mount_paths(run_dir)
    pending = [d for d in directories if d.group not in handled and is_replica_managed(data_dir, d.group)]
    if not pending:
        return
    ensure_private_directory(run_dir)
    for group in {directory.group for directory in pending}:
        own = [directory for directory in pending if directory.group == group]
        # A view normally proves that nothing else has written, but a rescue system may have run before this boot.
        sole_writer_tracking.require_scan(run_dir, group)
        uninstall_cleanup.record_mount_paths(run_dir, group, [directory.path for directory in own])
        ScratchLayers(run_dir).offer(group, own)
    replace_file(_record_file(run_dir), dataclass_json.encode((*recorded(run_dir), *pending)), durable=False)
    for _ in Attempts(DISK_WAIT_SECONDS, 0.1):
        # A view over an empty mount point would end up underneath the disk.
        for directory in [d for d in pending if os.path.isdir(f"{d.path}/{METADATA_DIR}")]:
            pending.remove(directory)
            try:
                standby_read_only_mount.check_replicable(directory.path)
                standby_read_only_mount.mount_view(directory.path, directory.hidden)
            except (OSError, Refused) as error:
                log.warning("cannot protect %s: %s", directory.path, error)
        if not pending:
            return
    log.warning("cannot protect %s before the agent starts: no replica is mounted", ", ".join(d.path for d in pending))


def recorded(run_dir: Path) -> tuple[OfferedDirectory, ...]:
    """Return the directories of :func:`mount_all`, until :func:`release` has been called."""
    with suppress(OSError, dataclass_json.DecodeError):
        return tuple(dataclass_json.decode(tuple[OfferedDirectory, ...], _record_file(run_dir).read_bytes()))
    return ()


def release(run_dir: Path, paths: Collection[str]) -> None:
    """Remove the views at ``paths``, and leave the others to their workers."""
    directories = recorded(run_dir)
    try:
        for group in {d.group for d in directories} - {d.group for d in directories if d.path not in paths}:
            ScratchLayers(run_dir).withdraw(group)
        for path in paths:
            standby_read_only_mount.unmount(path)
        clones.start_removing_clones(paths)
        _record_file(run_dir).unlink(missing_ok=True)
    except OSError as error:
        log.warning("cannot make %s writable again: %s", ", ".join(paths), error)


def _record_file(run_dir: Path) -> Path:
    return run_dir / "directories" / "boot-views"
