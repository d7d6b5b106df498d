"""Track whether hasys has been the only writer of a replica.

The read-only view protects a replica for as long as it stays mounted, even while no worker runs. A worker that finds
the view missing, or is the first of a boot, inspects the replica before it reports it. Any other worker
does not, so neither a failover nor a restart of hasys waits for an inspection.
"""

import os
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from hasys.directories.control_protocol import Directory
from hasys.directories.fs.virtual_root import root_id
from hasys.directories.paths import METADATA_DIR
from hasys.directories.protocol import unlogged_changes
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.storage import bypassing_writer_detection, ctime_watermark, standby_read_only_mount
from hasys.directories.storage.ctime_watermark import Heartbeat, Watermark
from hasys.directories.storage.duplicate_ids import SearchedDirectory, remove_duplicate_ids
from hasys.directories.storage.inspection import Inspection
from hasys.directories.storage.mount_count import read_mount_count
from hasys.directories.storage.offline_change_scan import IDLE_LAG_NS, Cutoff, Finding, compute_ctime_cutoff
from hasys.model.directory_exclusions import parse_exclusions
from hasys.model.errors import Refused
from hasys.util.files import ensure_private_directory, path_exists

_ORDERED_FILE_SYSTEMS = frozenset({"ext3", "ext4", "xfs"})
"""File systems whose journal commits metadata in the order of the changes."""
_OPEN_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC


@dataclass(frozen=True, slots=True)
class _TrackedDirectory:
    """One directory of the replica."""

    directory: Directory
    root: int
    metadata: int
    """A descriptor of its ``.hasys`` directory."""
    ordered: bool


@dataclass(frozen=True, slots=True)
class InspectionResult:
    """What the inspection of a replica has found."""

    finding: Finding | None = None
    """The most relevant change by another program."""
    records: Sequence[IntentRecord] = ()
    """The records that cover all such changes, and everything that is no longer excluded."""


class WriteTracker:
    """Tracks who may have written to one replica, from the start of a worker to its end."""

    def __init__(
        self, run_dir: Path, group: str, directories: Sequence[Directory], roots: Mapping[str, int], undo: ExitStack
    ) -> None:
        """Create the tracker before the replica is protected by its read-only mount.

        ``roots`` are the open directories by name. Raises ``OSError``.
        """
        self._flag_file = _inspection_flag_path(run_dir, group)
        self._create_flag_file = partial(require_scan, run_dir, group)
        self._directories = []
        for directory in directories:
            metadata = os.open(METADATA_DIR, _OPEN_FLAGS, dir_fd=roots[directory.name])
            undo.callback(os.close, metadata)
            self._directories.append(
                _TrackedDirectory(
                    directory,
                    roots[directory.name],
                    metadata,
                    standby_read_only_mount.file_system_type(directory.path) in _ORDERED_FILE_SYSTEMS,
                )
            )
        self._heartbeat = Heartbeat(tracked.metadata for tracked in self._directories)
        self._to_inspect: dict[str, Collection[str]] = {}
        self._formerly_excluded: dict[str, Collection[str]] = {}
        self._inspections: list[Inspection] = []
        self._added_again: set[str] = set()
        """The added directories that have been replicated before, and whose objects may therefore have IDs."""
        self._mounted_elsewhere: set[str] = set()
        """The directories that a system with an unknown clock may have changed, so that no ctime proves anything."""
        self._ids_read = 0
        self._idle = False
        self._last_record = 0

    def select_directories_to_scan(
        self, replicated: Mapping[str, Collection[str]], last_record: int, idle: bool
    ) -> None:
        """Decide which directories must be scanned for changes by other programs.

        The decision survives the death of this worker. Raises ``OSError``.

        ``replicated`` has the directories that belonged to the replica when a worker last held it, each with the paths
        that were excluded then. ``last_record`` is when a worker last wrote the replica metadata or the write-intent
        log, and ``idle`` means that they show no change since the last checkpoint.
        """
        self._idle, self._last_record = idle, last_record
        boot = ctime_watermark.current_boot().id
        for tracked in self._directories:
            if tracked.directory.name not in replicated:
                if replicated and ctime_watermark.read(tracked.metadata) is not None:
                    self._added_again.add(tracked.directory.name)
                ctime_watermark.advance(tracked.metadata, boot)
                continue
            if not standby_read_only_mount.is_write_protected(tracked.directory.path):
                self._create_flag_file()
            if ctime_watermark.read(tracked.metadata) is None:  # An earlier release wrote this replica.
                ctime_watermark.write(tracked.metadata, Watermark(last_record, last_record))
        if path_exists(self._flag_file):
            self._to_inspect = dict(replicated)

    def include_formerly_excluded(self, name: str, exclude: Collection[str]) -> None:
        """Make the inspection list the objects of a directory that these former exclusions have covered."""
        self._formerly_excluded[name] = exclude

    @property
    def examined(self) -> int:
        """The number of inodes and names that the inspection has examined so far."""
        return self._ids_read + sum(inspection.examined for inspection in self._inspections)

    def inspect(self) -> InspectionResult:
        """Find the changes to the replica that its write-intent log has not seen, and make its IDs unique.

        Call this in a thread, once the replica's read-only mount is in place.

        Raises :class:`Refused` while a program can still write past the view, and ``OSError``.
        """
        directories = [tracked for tracked in self._directories if tracked.directory.name in self._to_inspect]
        # The agent has checked this too, but a service that starts at boot may have come in between.
        if writers := bypassing_writer_detection.describe_bypassing_writers(
            {tracked.directory.path: tracked.directory.exclude for tracked in directories}
        ):
            raise Refused(writers)
        self._mounted_elsewhere = {tracked.directory.name for tracked in directories if _has_skipped_mount(tracked)}
        result = self._run_inspections()
        if self._remove_duplicate_ids():  # The records refer to the removed IDs.
            result = replace(result, records=self._run_inspections().records)
        return result

    def _run_inspections(self) -> InspectionResult:
        self._inspections = []
        for tracked in self._directories:
            directory, name = tracked.directory, tracked.directory.name
            cutoff = self._compute_cutoff(tracked) if name in self._to_inspect else None
            if name not in self._formerly_excluded:
                directory = replace(directory, exclude=(*directory.exclude, *self._to_inspect.get(name, ())))
            self._inspections.append(Inspection(directory, tracked.root, self._formerly_excluded.get(name, ()), cutoff))
        records = [record for inspection in self._inspections for record in inspection.run()]
        findings = [inspection.finding for inspection in self._inspections if inspection.finding]
        for directory in (tracked.directory for tracked in self._directories):
            if directory.name in self._mounted_elsewhere:
                records += unlogged_changes.tree_records(root_id(directory.name), directory.name.encode())
                findings.append(Finding(directory.path, certain=False, is_file=False, is_mount=True))
        return InspectionResult(max(findings, key=lambda finding: finding.relevance_sort_key, default=None), records)

    def _remove_duplicate_ids(self) -> bool:
        wholly_suspect = self._added_again | self._mounted_elsewhere
        if not wholly_suspect and not any(inspection.may_have_duplicate_ids for inspection in self._inspections):
            return False
        directories = [
            SearchedDirectory(
                tracked.root,
                parse_exclusions(tracked.directory.exclude),
                (lambda _: True) if tracked.directory.name in wholly_suspect else inspection.is_suspect,
            )
            for tracked, inspection in zip(self._directories, self._inspections, strict=True)
        ]
        return remove_duplicate_ids(directories, self._on_id_read)

    def _on_id_read(self) -> None:
        self._ids_read += 1

    def _compute_cutoff(self, tracked: _TrackedDirectory) -> Cutoff:
        mark = ctime_watermark.read(tracked.metadata) or Watermark(self._last_record, self._last_record)
        if self._idle and not mark.final and mark.highest < self._last_record <= mark.highest + IDLE_LAG_NS:
            mark = replace(mark, highest=self._last_record, last=self._last_record)  # The checkpoint came last.
        return compute_ctime_cutoff(mark, ctime_watermark.current_boot(), idle=self._idle, ordered=tracked.ordered)

    def resume(self) -> None:
        """Accept the replica's current contents, and resume recording that changes are made by hasys.

        Call this in a thread, once any change that :meth:`inspect` found is recorded durably. Raises
        ``OSError``.
        """
        recounted = [tracked for tracked in self._directories if _update_mount_count(tracked)]
        self._heartbeat.start()
        for tracked in self._directories:
            if not tracked.ordered or tracked in recounted:
                os.fsync(tracked.metadata)

    @property
    def needs_external_change_scan(self) -> bool:
        """Whether the replica has to be inspected before it is used."""
        return bool(self._to_inspect or self._formerly_excluded or self._added_again)

    def record_read_only_mount_active(self) -> None:
        """Record that the next worker need not scan for outside changes unless the read-only mount disappears."""
        self._flag_file.unlink(missing_ok=True)

    def record_read_only_mount_lost(self) -> None:
        """Record that the read-only mount has disappeared, so that the next worker scans for outside changes."""
        self._heartbeat.stop()
        self._create_flag_file()

    def record_last_write(self) -> None:
        """Record that this worker has made its last change."""
        self._heartbeat.write_final_watermark()


def _has_skipped_mount(tracked: _TrackedDirectory) -> bool:
    mark, count = ctime_watermark.read(tracked.metadata), read_mount_count(tracked.root)
    return bool(mark and mark.mount_count and count and count.has_skipped_mount(mark.mount_count))


def _update_mount_count(tracked: _TrackedDirectory) -> bool:
    """Add the present mount count to the watermark, and return whether it was another one."""
    mark, count = ctime_watermark.read(tracked.metadata), read_mount_count(tracked.root)
    if mark is None or mark.mount_count == count:
        return False
    ctime_watermark.write(tracked.metadata, replace(mark, mount_count=count))
    return True


def require_scan(run_dir: Path, group: str) -> None:
    """Make the next worker scan for outside changes, even if it finds the read-only mount. Raises ``OSError``."""
    file = _inspection_flag_path(run_dir, group)
    ensure_private_directory(file.parent)
    file.touch()


def release(run_dir: Path, group: str, paths: Iterable[str]) -> None:
    """Record the exact moment at which hasys stops protecting the directories from other programs' writes.

    No worker may be running.
    """
    if path_exists(_inspection_flag_path(run_dir, group)):
        return
    for path in paths:
        with suppress(OSError), ExitStack() as opened:
            if standby_read_only_mount.is_write_protected(path):
                root, _ = standby_read_only_mount.open_underlying_directory(path)
                opened.callback(os.close, root)
                metadata = os.open(METADATA_DIR, _OPEN_FLAGS, dir_fd=root)
                opened.callback(os.close, metadata)
                ctime_watermark.advance(metadata, ctime_watermark.current_boot().id, final=True)


def _inspection_flag_path(run_dir: Path, group: str) -> Path:
    """Return the path of the file that exists while the replica must be scanned for outside changes.

    A reboot removes it, but also removes the read-only mount, whose absence causes a scan as well.
    """
    return run_dir / "directories" / f"{group}.unprotected"
