"""Open a group's replica for exclusive use by one worker: its directories, metadata, log and incarnation."""

import os
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from hasys.config.state import records
from hasys.config.state.records import IfRemoved
from hasys.directories.control_protocol import Directory, Settings
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.tree import RESERVED_NAMES, Tree
from hasys.directories.fs.virtual_root import VirtualRoot, root_id
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.kernel_support import check_kernel
from hasys.directories.paths import METADATA_DIR
from hasys.directories.protocol import unlogged_changes
from hasys.directories.protocol.changes import ROOT, STAGING
from hasys.directories.protocol.environment_interfaces import LocalReplica
from hasys.directories.storage import layout, sole_writer_tracking, standby_read_only_mount
from hasys.directories.storage.disk_queue import DiskQueueLimiter
from hasys.directories.storage.disk_stall_detector import DiskStallDetector
from hasys.directories.storage.file_access_by_id import DiskStore
from hasys.directories.storage.incarnation import IncarnationTracker, birth_time, is_unique
from hasys.directories.storage.metadata_file import MetadataFile
from hasys.directories.storage.metadata_writer import MetadataWriter
from hasys.directories.storage.serial_file import SerialFile, Serials
from hasys.directories.storage.spool_file import SpoolFile
from hasys.directories.storage.verification_file import VerificationFile
from hasys.directories.storage.write_intent_log import IntentLogFile
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.in_sync_set import ReplicaMetadata
from hasys.util import dataclass_json
from hasys.util.files import ensure_private_directory, path_exists, replace_file

MAX_SPOOL_BYTES = 10 << 30
"""The maximum size of an outgoing spool. Changes that do not fit are sent directly."""
_METADATA_FILES = ("notes", "lists", "shape")
"""The files that one directory stores on behalf of the whole group."""
_LOG_RESERVE_BYTES = 32 << 10
"""Records of this size fit into the space that the log has preallocated."""
_INCOMING_SPOOL = "round"


@dataclass(frozen=True, slots=True)
class ReplicaMarker:
    """Records on the node's own disk that a replica exists, because an unmounted disk looks like an empty one.

    The field names are stored in the file.
    """

    WIRE_NAME = "Known"

    path: str = ""
    """The directory that holds the replica metadata. Empty if an earlier version wrote the file."""
    left: bool = False
    """Whether the node has left the group, so that any program may have changed the files since."""
    has_serials: bool = field(default=False, metadata={"omit_empty": True})
    """Whether the serial file belongs to this replica. An earlier release leaves that of a removed replica behind."""


@dataclass(frozen=True, slots=True)
class ReplicaLag:
    """Records on the node's disk how far a replica lags. ``hasys cluster site recover`` reports that as the data loss.

    The field names are stored in the file.
    """

    WIRE_NAME = "AtSite"

    until: int = 0
    """The time at which the primary had this replica's state, in seconds since the epoch, or 0 if it is unknown."""
    clock: str = ""
    """The node whose clock ``until`` refers to."""
    mixed: bool = False
    """Whether a resync or a batch was in progress, so that old and new files are mixed."""
    modified: bool = False
    """Whether another program has changed the files.

    ``mixed`` is set as well, so the replica does not start by itself.
    """


def read_lag(data_dir: Path, group: str) -> ReplicaLag | None:
    """Return how far the replica on this node lags, or None if nothing is recorded."""
    try:
        return records.read(lag_file(data_dir, group), partial(dataclass_json.decode, ReplicaLag), IfRemoved.ACCEPT)
    except records.Damaged:
        return None


def _write_lag(file: Path, lag: ReplicaLag | None) -> None:
    if lag is None:
        records.remove(file)
    else:
        ensure_private_directory(file.parent)
        records.write(file, dataclass_json.encode(lag))


def _try_write_lag(file: Path, lag: ReplicaLag | None) -> bool:
    try:
        _write_lag(file, lag)
    except OSError:  # A full system disk is no failure of the replica.
        return False
    return True


def lag_file(data_dir: Path, group: str) -> Path:
    """Return the path of the file that records how far this replica lags."""
    return marker_file(data_dir, group).with_suffix(".site")


def list_own_paths(data_dir: Path | str, key: Path | str, run_dir: Path) -> tuple[str, ...]:
    """Return the files and directories of hasys on this node, which no replicated directory may contain."""
    return str(data_dir), str(key), str(run_dir), sys.prefix, os.path.dirname(__file__)


class ReplicaLostError(Refused):
    """The node has had a replica, but its metadata is missing, damaged or outdated."""


class OpenReplica:
    """A replica that this process holds until it exits.

    One directory stores the metadata and the write-intent log for all of them. For a new replica, that is the first one
    by name.
    """

    def __init__(
        self,
        settings: Settings,
        loop: EventLoop,
        run_dir: Path,
        on_failed: Callable[[str], None],
        on_layout_mismatch: Callable[[], None] = lambda: None,
        on_damage: Callable[[str], None] = lambda _: None,
    ) -> None:
        """Open and lock the replica. Raises :class:`Refused` and ``OSError``.

        ``on_failed`` is called when a failure ends the replica's incarnation. ``on_layout_mismatch`` is called when a
        primary has other directories. ``on_damage`` is told of each damaged file, and of how it is repaired.
        """
        self.settings = settings
        self._on_failed, self._on_damage = on_failed, on_damage
        directories = sorted(settings.directories, key=lambda entry: entry.name)
        if not directories:
            raise Refused(msg("directory_replica.no_directories", "the group has no replicated directory"))
        check_kernel()
        own_paths = list_own_paths(settings.data_dir, settings.key, run_dir)
        for directory in directories:
            standby_read_only_mount.unmount(directory.path, fail_if_busy=True, keep_view=True)
            standby_read_only_mount.check_replicable(directory.path, own_paths)
        self._marker_file = marker_file(Path(settings.data_dir), settings.group)
        marker = _read_marker(self._marker_file)
        directories.sort(
            key=lambda entry: (
                marker is None or entry.path != marker.path,
                not os.path.exists(f"{entry.path}/{METADATA_DIR}/notes"),
            )
        )
        self._metadata_path = directories[0].path
        self._old_metadata_path = ""
        """The directory that held the metadata before, and that no longer belongs to the group."""
        self._lag = read_lag(Path(settings.data_dir), settings.group)
        self._marker_written = marker == ReplicaMarker(self._metadata_path, has_serials=True)
        self._is_marker_optional = marker == ReplicaMarker(self._metadata_path)
        """Whether the marker of an earlier release can stay if the node's disk is full."""
        self.incarnation = incarnation_tracker_for(run_dir, settings.group)
        self.serial_file = serial_file_for(Path(settings.data_dir), settings.group)
        self._roots: dict[str, int] = {}
        self._mount_ids: dict[str, int] = {}
        with ExitStack() as undo:  # a descriptor left open would prevent unmounting the disk
            for entry in directories:
                self._roots[entry.name], self._mount_ids[entry.name] = (
                    standby_read_only_mount.open_underlying_directory(entry.path)
                )
                undo.callback(os.close, self._roots[entry.name])
            # A disk that is mounted again usually gets the same reusable ID. Only the view proves that it has stayed.
            self.incarnation.end_if_known(
                [
                    entry.name
                    for entry in directories
                    if not is_unique(self._mount_ids[entry.name])
                    and not standby_read_only_mount.is_write_protected(entry.path)
                ]
            )
            if marker is not None and not os.path.exists(f"{self._metadata_path}/{METADATA_DIR}/notes"):
                self._migrate_metadata(marker.path or self._metadata_path, self._roots[directories[0].name])
            last_record = _last_metadata_write_ns(f"{self._metadata_path}/{METADATA_DIR}")
            self._metadata_writer = MetadataWriter(loop, on_failed)
            self._background_writer = MetadataWriter(loop, on_failed)
            """Does the work that must not delay the write-intent log, for which the application waits."""
            self._open_metadata(directories, undo, is_expected=marker is not None)
            self._layout_file = Path(f"/proc/self/fd/{self._metadata_fd}/shape")
            self._new_layout: layout.Layout | None = None
            """A layout that is stored once the log covers its differences from the stored one."""
            self.verification_file = VerificationFile(self._metadata_fd, loop)
            stored_layout = layout.read_layout(self._layout_file)
            has_left = marker is not None and marker.left
            is_log_void = has_left or self.log.is_damaged or not self.metadata_file.initialized
            if self.metadata_file.initialized:
                self._report_damage(has_layout=stored_layout is not None)
                if is_log_void:  # The evidence is about to be overwritten.
                    layout.invalidate_layout(self._layout_file)
                self._write_marker()
            self.write_tracker = sole_writer_tracking.WriteTracker(
                run_dir, settings.group, directories, self._roots, undo
            )
            self.write_tracker.select_directories_to_scan(
                self._previous_directories(stored_layout), last_record, self._is_unchanged_since_checkpoint()
            )
            self.disks: dict[str, DiskStore] = {}
            for entry in directories:
                tree = Tree(self._roots[entry.name], [os.fsencode(path) for path in entry.exclude], root_id(entry.name))
                tree.birth_time = self._birth_times[entry.name]
                self.disks[entry.name] = DiskStore(tree, loop, on_failed, loop.readers)
                undo.callback(self.disks[entry.name].close)
            self.virtual_root = VirtualRoot(self.disks, on_layout_mismatch)
            self.replica = LocalReplica(
                settings.node, self.incarnation.name(self._mount_ids), self.virtual_root, self.log, self.metadata_file
            )
            if self.metadata_file.lacks_copy:
                self.metadata_file.write(self.metadata_file.metadata, lambda: None)
            self._handle_layout_change(None if is_log_void else stored_layout, left=has_left)
            self._descriptors = undo.pop_all()

    def close(self) -> None:
        """Release a replica that has no write in progress. A worker exits instead."""
        self._descriptors.close()

    def _open_metadata(self, directories: Sequence[Directory], undo: ExitStack, *, is_expected: bool) -> None:
        """Open and lock the metadata file and the log. ``undo`` closes them again.

        ``is_expected`` means that the node has had a replica.
        """
        settings, writer, serials = self.settings, self._metadata_writer, self.serial_file.serials

        for fd in self._roots.values():
            os.makedirs(f"/proc/self/fd/{fd}/{METADATA_DIR}", 0o700, exist_ok=True)
            _disable_cow(f"/proc/self/fd/{fd}/{METADATA_DIR}")
        self._birth_times = {name: birth_time(fd, METADATA_DIR) for name, fd in self._roots.items()}
        flags = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
        self._metadata_fd = os.open(METADATA_DIR, flags, dir_fd=self._roots[directories[0].name])
        undo.callback(os.close, self._metadata_fd)
        # A boot protects only a replica that has a marker, so the marker must exist before the replica is in sync.
        self.metadata_file = MetadataFile(self._metadata_fd, writer, self._try_to_write_marker, serials.metadata)
        undo.callback(self.metadata_file.close)
        if (other_identity := self.metadata_file.metadata.identity) not in ("", settings.identity):
            raise Refused(
                msg(
                    "directory_replica.foreign",
                    "{path} contains a replica of {identity}; if that group no longer exists, move "
                    "{path}/{metadata_dir} out of the directory, and note that it contains any quarantined "
                    "files",
                    path=self._metadata_path,
                    identity=other_identity,
                    metadata_dir=METADATA_DIR,
                )
            )
        if not self.metadata_file.initialized:
            if is_expected:
                # Only the lost metadata could tell whether this node has acknowledged writes without the others.
                raise ReplicaLostError(
                    msg(
                        "directory_replica.metadata_damaged",
                        "{path} is damaged or outdated; mount the right disk, or remove {marker_file} to have its "
                        "files compared with another replica, or to be able to force a failover to them",
                        path=self._own_path("notes"),
                        marker_file=self._marker_file,
                    )
                )
            self.metadata_file.allocate()
            self.metadata_file.metadata = ReplicaMetadata(settings.identity)
        self.log = IntentLogFile(self._metadata_fd, writer, serials.log)
        undo.callback(self.log.close)
        # Not the highest: the log can still have a checkpoint of a diverged primary with a higher generation.
        checkpoints = self.log.durable_checkpoints()
        self.checkpoint_at_open = checkpoints[-1].max_id if checkpoints else b""
        """The ``max_id`` of the newest checkpoint that was on the disk, which rises with every checkpoint."""

    def _own_path(self, name: str) -> str:
        return f"{self._metadata_path}/{METADATA_DIR}/{name}"

    def _report_damage(self, *, has_layout: bool) -> None:
        """Report the damaged files of a replica whose metadata is usable."""
        # An earlier release, which has stored no serial numbers, invalidates the layout by removing it.
        may_lack_layout = layout.is_invalidated(self._layout_file) or not (
            path_exists(self._layout_file) or any(self.serial_file.serials)
        )
        for name, is_damaged in (("lists", self.log.is_damaged), ("shape", not (has_layout or may_lack_layout))):
            if is_damaged:
                self._on_damage(
                    msg(
                        "directory_replica.damage_compared",
                        "{path} is damaged, missing or outdated, so all files are compared with the other replicas",
                        path=self._own_path(name),
                    )
                )
        for path, is_damaged in (
            (self._own_path("notes"), self.metadata_file.has_lost_copy),
            (self.serial_file.path, self.serial_file.is_damaged),
            (self._own_path("compared"), self.verification_file.is_damaged),
        ):
            if is_damaged:
                self._on_damage(msg("directory_replica.damage_rewritten", t"{path} was damaged, and is written again"))
        self.verification_file.store(self.verification_file.state)  # This writes only a damaged file.

    def confirmed_serials(self) -> Serials:
        """Return the numbers for :attr:`serial_file`. Any thread may call this."""
        return Serials(self.metadata_file.confirmed_serial, self.log.confirmed_serial)

    def _handle_layout_change(self, old: layout.Layout | None, *, left: bool) -> None:
        """Extend the log to the directories and paths that are replicated from now on.

        Without the ``old`` layout, or if the files were moved to another disk, the log says nothing about any file. A
        full resync then preserves all replaced files. ``left`` means that the node had left the group.
        """
        new = {
            directory.name: layout.DirectoryLayout(sorted(directory.exclude), self._birth_times[directory.name])
            for directory in self.settings.directories
        }
        self._layout = new
        self.virtual_root.on_skipped_changed = self._store_replicated_layout
        if new == old:
            return
        added = sorted(new.keys() - (old or {}).keys())
        if (
            old is None
            or not layout.is_same_replica(old, new)
            or not self._can_extend_log()
            or any(self.disks[name].list_names(STAGING) for name in added)
        ):
            if self.metadata_file.initialized:
                metadata = self.metadata_file.metadata
                self.metadata_file.write(
                    replace(metadata, line="", former_line="", released=metadata.released or left), lambda: None
                )
            self.log.clear(partial(layout.write_layout, self._layout_file, new))
            return
        self._new_layout = new
        empty = tuple(name for name in added if _is_empty(self._roots[name]))
        self.metadata_file.write(replace(self.metadata_file.metadata, added_empty=empty), lambda: None)
        self.log.add(layout.directory_change_records(old, new), lambda: None)
        for name in old.keys() & new.keys():
            if set(old[name].exclude) - set(new[name].exclude):
                self.write_tracker.include_formerly_excluded(name, old[name].exclude)

    def _replicated_layout(self) -> layout.Layout:
        return {name: entry for name, entry in self._layout.items() if name not in self.virtual_root.skipped}

    def _store_replicated_layout(self) -> None:
        """Keep the directories that the primary lacks out of the stored layout, so that they still count as added."""

        def store() -> None:
            if layout.read_layout(self._layout_file) is not None:  # Its absence demands a full comparison.
                try:
                    layout.write_layout(self._layout_file, self._replicated_layout())
                except OSError:
                    layout.invalidate_layout(self._layout_file)

        self.log.add((), store)

    def _can_extend_log(self, size: int = 0) -> bool:
        """Return whether records of this size would reach the next resync. A pending batch restarts the log."""
        disk = os.fstatvfs(self._metadata_fd)
        return (
            bool(self.log.durable_checkpoints())
            and not os.access(_INCOMING_SPOOL, os.F_OK, dir_fd=self._metadata_fd)
            and size <= _LOG_RESERVE_BYTES + disk.f_bavail * disk.f_frsize // 2
        )

    def _previous_directories(self, stored: layout.Layout | None) -> Mapping[str, Collection[str]]:
        """Return the directories that the previous worker held, by name, each with its excluded paths."""
        if not self.metadata_file.metadata.copies.generation:
            return {}
        if stored is None:
            return {directory.name: () for directory in self.settings.directories}
        return {name: directory.exclude for name, directory in stored.items()}

    def _is_unchanged_since_checkpoint(self) -> bool:
        """Return whether hasys has changed nothing since the last checkpoint."""
        checkpoints = self.log.durable_checkpoints()
        return (
            bool(checkpoints)
            and not self.metadata_file.metadata.joining
            and not any(True for _ in self.log.records_since(checkpoints[-1].name))
        )

    def record_inspection(self, result: sole_writer_tracking.InspectionResult, on_done: Callable[[], None]) -> None:
        """Make the next resync compare what the inspection has found, and quarantine what differs. Raises ``OSError``.

        Call this before anything uses :attr:`replica`. ``on_done`` is called when the decision is durable.
        """

        def store_layout() -> None:
            if self._new_layout is not None:
                layout.write_layout(self._layout_file, self._new_layout)
                self._new_layout = None
            on_done()

        if not result.records:  # An empty append waits for the records of the added directories.
            return on_done() if self._new_layout is None else self.log.add((), store_layout)
        metadata = self.metadata_file.metadata
        if result.finding is not None:
            self.incarnation.end()
            self.replica = replace(self.replica, incarnation=self.incarnation.name(self._mount_ids))
            modified = metadata.modified or result.finding.certain
            metadata = replace(metadata, line="", former_line=metadata.line or metadata.former_line, modified=modified)
        if self._can_extend_log(sum(64 + 16 * len(record.ancestors) + len(record.name) for record in result.records)):
            self.log.add((unlogged_changes.NOTICE, *result.records), lambda: None)
            return self.metadata_file.write(metadata, store_layout)

        def discard_batch() -> None:
            with suppress(FileNotFoundError):  # Applying it would declare the replica consistent.
                os.unlink(_INCOMING_SPOOL, dir_fd=self._metadata_fd)
                os.fsync(self._metadata_fd)
            store_layout()

        self.metadata_file.write(replace(metadata, line="", former_line=""), lambda: None)
        return self.log.clear(discard_batch)

    def prepare_promotion(self) -> None:
        """Log the directories that the previous primary lacked.

        If other programs have changed this replica, give up the log, so that all others preserve what they lose.
        """
        if self.virtual_root.skipped:
            self.log.add(layout.directory_change_records(self._replicated_layout(), self._layout), lambda: None)
            for name in tuple(self.virtual_root.skipped):  # This includes the directory again.
                self.virtual_root.locate(root_id(name), ROOT, name.encode())
        metadata = self.metadata_file.metadata
        if metadata.added_empty:
            self.metadata_file.write(replace(metadata, added_empty=()), lambda: None)
        if not metadata.line and self.log.durable_checkpoints():
            self.log.clear(lambda: None)

    @property
    def root_descriptors(self) -> Mapping[str, int]:
        """The descriptors of the writable directories, by name."""
        return self._roots

    def enable_selective_sync(self, count_failed_fsyncs: Callable[[], int]) -> None:
        """Let checkpoints leave out the data of other programs. Call this once all outside changes are logged."""
        is_synced = self._is_unchanged_since_checkpoint()
        for disk in self.disks.values():
            disk.enable_selective_sync(count_failed_fsyncs, is_synced=is_synced)

    def record_lag(self, *, in_background: bool = False) -> None:
        """Record on the node's own disk how far the replica lags, or remove that record if it does not lag."""
        metadata = self.metadata_file.metadata
        mixed = metadata.joining or metadata.modified
        lag = (
            ReplicaLag(metadata.until // 10**9, metadata.clock, mixed, metadata.modified)
            if metadata.until or mixed
            else None
        )
        if lag == self._lag:
            return
        self._lag, file = lag, lag_file(Path(self.settings.data_dir), self.settings.group)
        if in_background:
            self._background_writer.submit(lambda: partial(_try_write_lag, file, self._lag), self._on_lag_written)
        else:
            _write_lag(file, lag)

    def _on_lag_written(self, has_succeeded: bool) -> None:
        if not has_succeeded:
            self._lag = ReplicaLag(until=-1)  # No replica has this lag, so the next call writes the file again.

    def incoming_spool(self) -> SpoolFile:
        """Return the spool for batches from another site. It leaves half of the free space for applying them."""
        return self._open_spool(_INCOMING_SPOOL, self._metadata_writer, 0.5, sys.maxsize)

    def outgoing_spool(self, node: str) -> SpoolFile:
        """Return the spool for batches to a node at another site.

        It leaves most of the free space to the application.
        """
        return self._open_spool(f"round-{node}", self._background_writer, 0.1, MAX_SPOOL_BYTES)

    def _open_spool(self, name: str, writer: MetadataWriter, share: float, max_bytes: int) -> SpoolFile:
        text = msg(
            "directory_replica.damage_resent",
            "{path} is damaged, so its changes are sent to the other site again",
            path=self._own_path(name),
        )
        return SpoolFile(self._metadata_fd, name, writer, share, max_bytes, partial(self._on_damage, text))

    def stall_detectors(self) -> Sequence[DiskStallDetector]:
        """Return a stall detector for each disk that holds one of the directories."""
        by_device = {os.fstat(fd).st_dev: fd for fd in self._roots.values()}
        metadata_dirs = (os.open(METADATA_DIR, os.O_RDONLY | os.O_DIRECTORY, dir_fd=fd) for fd in by_device.values())
        return [DiskStallDetector(metadata_dir) for metadata_dir in metadata_dirs]

    def create_queue_limiter(self) -> DiskQueueLimiter:
        """Return a limiter for the disk that holds the metadata and the write-intent log."""
        return DiskQueueLimiter(str(self._layout_file))

    def mark_possibly_modified(self) -> None:
        """Force a new incarnation and a full comparison, because other programs may have written to the replica."""
        self.write_tracker.record_read_only_mount_lost()
        self._new_layout = None
        layout.invalidate_layout(self._layout_file)
        self.incarnation.end()

    def _migrate_metadata(self, path: str, target_fd: int) -> None:
        """Copy the metadata from a directory that was removed from the group. The others are still the same replica."""
        try:
            metadata = Path(path, METADATA_DIR, "notes").read_bytes()
        except FileNotFoundError:
            raise ReplicaLostError(
                msg(
                    "directory_replica.metadata_lost",
                    "the replica in {path} is missing; mount its disk, or remove {marker_file} if the disk is new",
                    path=path,
                    marker_file=self._marker_file,
                )
            ) from None
        metadata_dir = Path(f"/proc/self/fd/{target_fd}", METADATA_DIR)
        ensure_private_directory(metadata_dir)
        # Without the layout, the log is cleared. The metadata comes last, because it completes the migration.
        replace_file(metadata_dir / "shape", b"")
        with suppress(OSError):
            for name in ("lists",) if path_exists(Path(path, METADATA_DIR, _INCOMING_SPOOL)) else ("lists", "shape"):
                replace_file(metadata_dir / name, Path(path, METADATA_DIR, name).read_bytes())
        replace_file(metadata_dir / "notes", metadata)
        standby_read_only_mount.unmount(path, fail_if_busy=True)
        self._old_metadata_path = path

    def _try_to_write_marker(self) -> bool:
        try:
            self._write_marker()
        except Refused as e:
            self._on_failed(str(e))
        return self._marker_written

    def _write_marker(self) -> None:
        """Record on the node's own disk that it has a replica, whose metadata is durable. Raises :class:`Refused`."""
        if self._marker_written:
            return
        try:
            ensure_private_directory(self._marker_file.parent)
            if not any(self.serial_file.serials):  # The new marker must not vouch for the file of another replica.
                self.serial_file.path.unlink(missing_ok=True)
            marker = ReplicaMarker(self._metadata_path, has_serials=True)
            records.write(self._marker_file, dataclass_json.encode(marker))
        except OSError as e:
            if not self._is_marker_optional:
                raise Refused(
                    msg(
                        "directory_replica.marker_failed",
                        "cannot record the replica in {path}: {output}; check that disk",
                        path=self._marker_file,
                        output=e.strerror,
                    )
                ) from None
        self._marker_written = True
        for name in _METADATA_FILES if self._old_metadata_path else ():
            with suppress(OSError):  # harmless if it fails: the new marker supersedes these files
                Path(self._old_metadata_path, METADATA_DIR, name).unlink(missing_ok=True)


def _is_empty(root: int) -> bool:
    with os.scandir(b"/proc/self/fd/%d" % root) as entries:
        return all(entry.name in RESERVED_NAMES for entry in entries)


def _last_metadata_write_ns(metadata: str) -> int:
    """Return when a worker last wrote the replica metadata or the log, in nanoseconds since the epoch."""
    files = (Path(metadata, name) for name in ("notes", "lists"))
    return max((file.stat().st_mtime_ns for file in files if path_exists(file)), default=0)


def _disable_cow(metadata_dir: str) -> None:
    """Disable copy-on-write for new files in a directory, so that Btrfs can overwrite them on a full disk."""
    fd = os.open(metadata_dir, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    with suppress(OSError):  # other file systems do not support this flag
        fs_syscalls.set_flags(fd, on=fs_syscalls.NO_COW)
    os.close(fd)


def mark_replica_unmanaged(data_dir: Path, run_dir: Path, group: str, paths: Collection[str]) -> None:
    """Record that this node no longer maintains the replica, so that any program may change its files.

    If the node returns to the group, all files are compared. Raises ``OSError``.
    """
    file = marker_file(data_dir, group)
    marker = _read_marker(file) or next(
        (ReplicaMarker(path) for path in paths if os.path.exists(f"{path}/{METADATA_DIR}/notes")), None
    )
    if marker is not None:
        sole_writer_tracking.release(run_dir, group, paths)
        ensure_private_directory(file.parent)
        records.write(file, dataclass_json.encode(replace(marker, left=True)))
        incarnation_tracker_for(run_dir, group).end()


def is_replica_managed(data_dir: Path, group: str) -> bool:
    """Return whether this node has a replica of the group and still maintains it. Raises ``OSError``."""
    marker = _read_marker(marker_file(data_dir, group))
    return marker is not None and not marker.left


def find_metadata_directory(data_dir: Path, group: str) -> str:
    """Return the directory that holds the metadata of this node's replica, or "". Raises ``OSError``."""
    return (_read_marker(marker_file(data_dir, group)) or ReplicaMarker()).path


def marker_file(data_dir: Path, group: str) -> Path:
    """Return the path of the file that records that this node has a replica of the group."""
    return data_dir / "directories" / f"{group}.known"


def remove_marker(data_dir: Path, group: str) -> None:
    """Forget that this node has had a replica of the group. Raises ``OSError``."""
    records.remove(marker_file(data_dir, group))
    serial_file_for(data_dir, group).path.unlink(missing_ok=True)


def serial_file_for(data_dir: Path, group: str) -> SerialFile:
    """Return the file that records how far the replica's own files have been written. Raises ``OSError``."""
    file = marker_file(data_dir, group)
    marker = _read_marker(file)
    return SerialFile(file.with_suffix(".serials"), is_void=marker is not None and not marker.has_serials)


def incarnation_tracker_for(run_dir: Path, group: str) -> IncarnationTracker:
    """Return the incarnation tracker for the group's replica on this node."""
    return IncarnationTracker(run_dir / "directories" / f"{group}.life")


def _read_marker(file: Path) -> ReplicaMarker | None:
    """Read the marker file. Return None if the node has never had a replica."""
    try:
        return records.read(file, _parse_marker, IfRemoved.ACCEPT)  # An administrator removes it for a new disk.
    except records.Damaged:
        return ReplicaMarker()


def _parse_marker(content: bytes) -> ReplicaMarker:
    marker: ReplicaMarker = dataclass_json.decode(ReplicaMarker, content) if content else ReplicaMarker()
    return marker  # An earlier version left the file empty.
