"""The copies of a group's directories on this node: the staged data of a backup, and the data that a restore replaces.

A copy lies in the ``.hasys`` of its directory, which is neither replicated nor visible to the service. If that disk has
no room, it lies in the node's data directory.
"""

import math
import os
import shutil
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

from hasys.config.state.quarantine import Origin, Quarantine, has_space
from hasys.directories.clone.location import remove_backup_clone
from hasys.directories.fs.removal import remove_tree
from hasys.directories.paths import METADATA_DIR, RESTORE_MARKER
from hasys.features.backups.restore.files import Overlay
from hasys.features.backups.restore.mirror import Mirror, concurrent_syncs, walk, weigh
from hasys.features.backups.restore.objects import opened
from hasys.features.backups.restore.records import STAGED, Copy, Layout, Tree, list_kept, read_record, write_record
from hasys.linux.syscalls import call_libc
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.data_restore import RestoredFiles, Source
from hasys.model.directory_exclusions import Exclusion, parse_exclusions
from hasys.model.errors import NotFound, Refused
from hasys.model.output_decoding import decode_output
from hasys.model.protected_paths import is_within
from hasys.util.altered_names import note_restore
from hasys.util.files import sync_directory
from hasys.util.waiting import Attempts

_STAGED_DIR, _PARTIAL_DIR, _KEPT_PREFIX = "restore-staged", "restore-previous", "kept-restore-"
_WHOLE_PREFIX = "whole-"
WATCH_SECONDS = 0.1
_REASON = msg("data_restore.quarantine_reason", "'hasys data restore' replaced it")
_DIVERGED_REASON = msg(
    "quarantine_restore.diverged_reason",
    "the whole directory before a resync, with the writes that this node had acknowledged alone",
)


class Workspace:
    """The methods raise ``HasysError`` and ``OSError``. Only :meth:`watch_disks` may run beside another."""

    def __init__(self, layout: Layout, underlying: Mapping[str, str], on_percent: Callable[[int], None]) -> None:
        """Create the workspace. ``underlying`` gives for each directory a path that leads past its mounts."""
        self._layout, self._underlying, self._on_percent = layout, underlying, on_percent
        self._directories = {directory.path: directory for directory in layout.directories}

    # ---- the staged copy

    def allocate(self, sizes: Mapping[str, int]) -> Copy:
        """Create an empty staged copy with room for these bytes in each directory."""
        self.discard()
        areas = self._place(sizes, Counter())
        copy = Copy(tuple(Tree(path, f"{area}/{_STAGED_DIR}") for path, area in areas.items()))
        for tree in copy.trees:
            self._create(tree.location)
        return copy

    def watch_disks(self, copy: Copy, size: int) -> None:
        """Report how far a fetch has got until this process is killed. Fail before the service runs out of space."""
        disks = {self._reach(tree.location).stat().st_dev: tree for tree in copy.trees}.values()

        def measure() -> int:
            return sum(shutil.disk_usage(self._reach(tree.location)).used for tree in disks)

        before = measure()
        for _ in Attempts(math.inf, WATCH_SECONDS):
            for tree in disks:
                inodes = os.statvfs(self._reach(tree.location))
                if not self._make_room(self._reach(tree.location), 1) or inodes.f_favail < inodes.f_files // 100:
                    self._refuse_for_space(tree.path, max(size, measure() - before))
            self._report(measure() - before, size)

    def seal(self, copy: Copy) -> Copy:
        """Make the staged copy durable, and only then record it as complete."""
        copy = replace(copy, notes=copy.notes + self._note_altered(copy))
        copy = replace(copy, trees=tuple(replace(tree, weight=self._weigh(tree)) for tree in copy.trees))
        for tree in copy.trees:
            self._sync(tree.location)
        write_record(self._layout.state_dir, STAGED, copy)
        return copy

    def find(self, source: Source) -> Copy | None:
        """Return this node's copy of ``source``, or None unless it is complete."""
        copy = read_record(self._layout.state_dir, source.copy or STAGED, Copy)
        if copy is None or copy.source != source:
            return None
        trees = tuple(tree for tree in copy.trees if tree.path in self._directories)
        return replace(copy, trees=trees) if trees and all(map(self._is_complete, trees)) else None

    def discard(self) -> None:
        """Delete the staged copy, and an unfinished copy of the present data."""
        write_record(self._layout.state_dir, STAGED, None)
        for area in (area for path in self._directories for area in self._areas(path)):
            for name in (_STAGED_DIR, _PARTIAL_DIR):
                self._remove(f"{area}/{name}")

    def discard_incomplete(self) -> None:
        """Free the space of a fetch that has failed."""
        if read_record(self._layout.state_dir, STAGED, Copy) is None:
            self.discard()

    # ---- a whole group

    def can_keep(self, copy: Copy) -> bool:
        """Return whether the present data can be copied. Raise ``Refused`` if not even the restored data fits."""
        sizes, growth = self._measure_needs(copy)
        try:
            self._place(sizes, growth)
        except Refused:
            return False
        return True

    def keep(self, copy: Copy, previous: Source) -> None:
        """Copy all present data to the quarantine. The differences would not do: the service changes the rest."""
        areas = self._place(*self._measure_needs(copy))
        self._keep({path: f"{area}/{_PARTIAL_DIR}" for path, area in areas.items()}, previous, _KEPT_PREFIX, _REASON)

    def keep_diverged(self, source: Source) -> None:
        """Copy a replica that a resync is about to change, unless that would leave the resync short of space."""
        if source.copy in list_kept(self._layout.state_dir, Quarantine(Path(self._layout.quarantine_dir))):
            return
        needed, changed = Counter[int](), 0.0
        for path, root in self._underlying.items():
            with opened(None, f"{root}/.") as directory:
                if RESTORE_MARKER in os.listxattr(directory):
                    raise Refused(msg("directory_clone.restoring", t"a restore of {path} is unfinished"))
                times = (status.st_ctime for status in walk(directory, self._exclusion(path)))
                changed = max(changed, os.fstat(directory).st_mtime, max(times, default=0.0))
                device = os.fstat(directory).st_dev
            needed[device] += 2 * _usage(root, self._exclusion(path))
            _check_room_for_copy(path, root, needed[device])

        def watch_disks(_percent: int) -> None:  # Other services may be writing to them.
            for path, root in self._underlying.items():
                _check_room_for_copy(path, root, 1)

        watched = Workspace(self._layout, self._underlying, watch_disks)
        # The worker deletes whatever an interruption leaves under such a name.
        partials = {path: f"{path}/{METADATA_DIR}/gone-copy-{os.urandom(4).hex()}" for path in self._directories}
        try:
            watched._keep(partials, replace(source, time=changed), _WHOLE_PREFIX, _DIVERGED_REASON)
        finally:
            for partial in partials.values():
                self._remove(partial)

    def _keep(self, partials: Mapping[str, str], previous: Source, prefix: str, reason: str) -> None:
        trees = []
        for path, partial in partials.items():
            with opened(None, f"{self._underlying[path]}/.") as source, opened(None, self._create(partial)) as target:
                self._mirror(
                    path, source, target, self._exclusion(path), sum(map(weigh, walk(source, self._exclusion(path))))
                )
            tree = Tree(path, self._quarantine(path, partial, prefix, reason), self._directories[path].exclude)
            trees.append(replace(tree, weight=self._weigh(tree)))
        write_record(self._layout.state_dir, previous.copy, Copy(tuple(trees), previous))

    def install(self, copy: Copy, syncs_everything: bool) -> None:
        """Make the mounted directories equal to the copy, durably on all in-sync replicas."""
        with concurrent_syncs() as sync:

            def on_object(fd: int, is_changed: bool) -> None:
                if is_changed or syncs_everything:
                    sync(fd)

            for tree in copy.trees:
                with opened(None, str(self._reach(tree.location))) as source, opened(None, tree.path) as target:
                    self._mirror(
                        tree.path, source, target, self._exclusion(tree.path, tree.exclude), tree.weight, on_object
                    )
                if not self._is_complete(tree):
                    raise Refused(
                        msg("data_restore.copy_deleted", "files were deleted from {path}", path=tree.location)
                    )

    def _mirror(
        self,
        path: str,
        source: int,
        target: int,
        exclusion: Exclusion,
        weight: int,
        on_object: Callable[[int, bool], None] = lambda fd, is_changed: None,
    ) -> None:
        try:
            Mirror(source, target, on_object, lambda done: self._report(done, weight)).run(exclusion)
        except OSError as error:
            raise OSError(error.errno, error.strerror, os.path.join(path, error.filename)) from error

    def _measure_needs(self, copy: Copy) -> tuple[dict[str, int], Counter[int]]:
        """Return the bytes for a copy of each present directory, and those by which the restore fills each device."""
        sizes, growth = {}, Counter[int]()
        for path in self._directories:
            for area in self._areas(path):
                self._remove(f"{area}/{_PARTIAL_DIR}")
            sizes[path] = _usage(self._underlying[path], self._exclusion(path))
        for tree in copy.trees:
            root = Path(self._underlying[tree.path])
            growth[root.stat().st_dev] += max(0, _usage(self._reach(tree.location)) - sizes[tree.path])
            if not self._make_room(root, growth[root.stat().st_dev]):
                self._refuse_for_space(tree.path, growth[root.stat().st_dev])
        return sizes, growth

    # ---- single files

    def put_back(self, copy: Copy, selected: tuple[str, ...]) -> RestoredFiles:
        """Lay the staged files over the mounted directories, after their present versions are in the quarantine."""
        with ExitStack() as stack:
            overlays = {}
            for tree in copy.trees:
                staged = self._reach(tree.location)
                for path in selected:
                    if is_within(path, tree.path) and not os.path.lexists(staged / os.path.relpath(path, tree.path)):
                        raise not_in_backup_error(self._layout.group, path)
                if not self._make_room(Path(self._underlying[tree.path]), size := _usage(staged)):
                    self._refuse_for_space(tree.path, size)
                source, target = (stack.enter_context(opened(None, path)) for path in (str(staged), tree.path))
                overlays[tree.path] = Overlay(
                    self._layout.group, tree.path, source, target, selected, self._exclusion(tree.path)
                )
            displaced = {path: found.values() for path, overlay in overlays.items() if (found := overlay.displaced)}
            sizes = {path: sum(512 * status.st_blocks for status in found) for path, found in displaced.items()}
            for path, area in self._place(sizes, Counter()).items():
                with opened(None, self._create(f"{area}/{_PARTIAL_DIR}")) as directory:
                    overlays[path].keep_present(directory)
                self._quarantine(path, f"{area}/{_PARTIAL_DIR}")
            return RestoredFiles(
                sum(overlay.apply() for overlay in overlays.values()),
                sum(map(len, displaced.values())),
                self._note_altered(copy),
            )

    # ---- places

    def _areas(self, path: str) -> tuple[str, str]:
        return f"{path}/{METADATA_DIR}", f"{self._layout.state_dir}/copies/{self._directories[path].name}"

    def _place(self, sizes: Mapping[str, int], claimed: Counter[int]) -> dict[str, str]:
        """Return an area with enough room for each directory. ``claimed`` has the bytes that each device owes."""
        areas = {}
        for path, size in sizes.items():
            for area in self._areas(path):
                self._reach(area).mkdir(mode=0o700, parents=True, exist_ok=True)
                device = self._reach(area).stat().st_dev
                if self._make_room(self._reach(area), claimed[device] + size):
                    areas[path] = area
                    claimed[device] += size
                    break
            else:
                self._refuse_for_space(path, size)
        return areas

    def _make_room(self, directory: Path, size: int) -> bool:
        """Return whether ``size`` bytes fit, if necessary without the clones, which the next backup creates again."""
        for path in self._underlying.values():
            if not has_space(directory, size) and os.stat(path).st_dev == directory.stat().st_dev:
                with opened(None, f"{path}/.") as root:
                    remove_backup_clone(root, force=True)
        return has_space(directory, size)

    def _refuse_for_space(self, path: str, size: int) -> NoReturn:
        raise Refused(
            msg(
                "data_restore.no_space",
                "the restore of {path} needs {size} of free space; free some on that disk, or mount another at {spare}",
                path=path,
                size=format_bytes(size),
                spare=f"{self._layout.state_dir}/copies",
            )
        )

    def _quarantine(self, path: str, partial: str, prefix: str = _KEPT_PREFIX, reason: str = _REASON) -> str:
        """Turn a finished copy into a durable entry of the quarantine, and return its location."""
        location = f"{os.path.dirname(partial)}/{prefix}{os.urandom(4).hex()}"
        self._sync(partial)
        origin = Origin("ReplicatedDirectory", self._layout.group, self._directories[path].name, path, reason)
        Quarantine(Path(self._layout.quarantine_dir)).register(
            origin, Path(location), path if is_within(location, path) else ""
        )
        self._reach(partial).rename(self._reach(location))
        sync_directory(self._reach(location).parent)
        return location

    def _reach(self, location: str) -> Path:
        path = next((path for path in self._directories if is_within(location, path)), "")
        return Path(self._underlying[path] + location.removeprefix(path) if path else location)

    def _create(self, location: str) -> str:
        self._remove(location)
        directory = self._reach(location)
        directory.mkdir(mode=0o700)
        for name in os.listxattr(directory):
            if name.startswith("system.posix_acl_"):  # Restored files must not inherit an ACL that they never had.
                os.removexattr(directory, name)
        return str(directory)

    def _remove(self, location: str) -> None:
        if self._reach(location).exists():
            remove_tree(str(self._reach(location)))

    def _sync(self, location: str) -> None:
        with opened(None, str(self._reach(location))) as fd:
            call_libc("syncfs", fd)

    def _exclusion(self, path: str, more: Iterable[str] = ()) -> Exclusion:
        return parse_exclusions((*self._directories[path].exclude, *more))

    def _note_altered(self, copy: Copy) -> tuple[str, ...]:
        return note_restore({tree.path: str(self._reach(tree.location)) for tree in copy.trees})

    def _weigh(self, tree: Tree) -> int:
        with opened(None, str(self._reach(tree.location))) as root:
            return sum(map(weigh, walk(root)))

    def _is_complete(self, tree: Tree) -> bool:
        return self._reach(tree.location).is_dir() and self._weigh(tree) == tree.weight

    def _report(self, done: int, total: int) -> None:
        self._on_percent(max(0, min(99, 100 * done // total)) if total else 0)


def not_in_backup_error(group: str, path: str) -> NotFound:
    return NotFound(
        msg(
            "data_restore.not_in_backup",
            "this backup does not contain {path}; 'hasys data backups {group}' lists the others",
            path=decode_output(os.fsencode(path)),
            group=group,
        )
    )


def _check_room_for_copy(path: str, root: str, size: int) -> None:
    inodes = os.statvfs(root)
    if not has_space(Path(root), size) or inodes.f_favail < inodes.f_files // 100:
        raise Refused(msg("quarantine_restore.no_room", t"the disk of {path} has no room for a copy"))


def _usage(directory: Path | str, exclusion: Exclusion = None) -> int:
    """Return the bytes that a tree occupies. A reflink needs them too, as soon as the original is overwritten."""
    with opened(None, f"{directory}/.") as root:
        return sum(512 * status.st_blocks // max(1, status.st_nlink) for status in walk(root, exclusion))
