"""Writable layers over the read-only views of a secondary, which let dpkg write without changing the replica.

A layer is an overlay mount whose changes go to memory. The application must never be served from one. A worker
therefore *offers* its directories while it is a secondary, and withdraws the offer before it opens the replica or
becomes the primary. Layers are mounted only over offered directories, under a lock that the withdrawal also takes. A
worker of an earlier version, which would mistake a layer for the replica, makes no offer.
"""

import ctypes
import fcntl
import filecmp
import logging
import os
import re
import stat
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from hasys.directories.storage import standby_read_only_mount
from hasys.linux import selinux
from hasys.linux.syscalls import call_libc
from hasys.model.value_class import value_class
from hasys.util import dataclass_json
from hasys.util.package_holds import PackageHolds

log = logging.getLogger(__name__)

LAYER_SIZE = "512m"
"""The memory that the changes in one directory may take."""
_DETACH = 2
_METADATA_ONLY = "trusted.overlay.metacopy"
"""The attribute of a file in the upper directory whose owner or mode has changed, but not its content."""


@value_class
class OfferedDirectory:
    """A replicated directory over which a layer may be mounted."""

    group: str
    name: str
    path: str
    hidden: bool


@value_class
class Layer:
    """The changes that were made in a directory while a layer covered it."""

    directory: OfferedDirectory
    storage: Path

    def changed_files(self) -> dict[str, Path]:
        """Return the symbolic links and non-empty files that differ from what the path shows now, by relative name."""
        upper, changed = self.storage / "upper", {}
        for parent, directories, files in os.walk(upper):
            for file in (Path(parent, name) for name in (*directories, *files)):
                name = str(file.relative_to(upper))
                if _differs(file, Path(self.directory.path, name)):
                    changed[name] = file
        return changed

    def discard(self) -> None:
        """Free the memory of the layer, which must have been detached. Raises ``OSError``."""
        call_libc("umount2", os.fsencode(self.storage), _DETACH)
        self.storage.rmdir()


class ScratchLayers:
    """The offers and layers of one node."""

    def __init__(self, run_dir: Path) -> None:
        self._directory = run_dir / "scratch"
        self._holds = PackageHolds(run_dir)

    def offer(self, group: str, directories: Iterable[OfferedDirectory]) -> None:
        """Allow layers over the directories of a group, and mount them at once if dpkg is running."""
        try:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            with self._lock():
                self._offer_file(group).write_bytes(dataclass_json.encode(tuple(directories)))
        except OSError as error:
            log.warning("%s: %s", self._directory, error.strerror)
        if self._holds.age() is not None:
            for path, failure in self.mount().items():
                log.warning("cannot make %s writable for dpkg: %s", path, failure)

    def withdraw(self, group: str) -> None:
        """Keep any further layer from being mounted over the group's directories. The caller removes existing ones."""
        with suppress(FileNotFoundError), self._lock():
            self._offer_file(group).unlink()

    def mount(self) -> dict[str, str]:
        """Cover each offered directory with a layer while dpkg runs, and return the errors by path."""
        errors = {}
        with suppress(FileNotFoundError), self._lock():
            for directory in self._offered() if self._holds.age() is not None else ():
                is_read_only = standby_read_only_mount.is_view_intact(directory.path, directory.hidden)
                if is_read_only and not standby_read_only_mount.has_scratch_layer(directory.path):
                    try:
                        self._mount_layer(directory)
                    except OSError as error:
                        errors[directory.path] = str(error.strerror)
        return errors

    def detach(self) -> list[Layer]:
        """Uncover all directories and return their layers, which the caller must discard. Raises ``OSError``."""
        layers = []
        with suppress(FileNotFoundError), self._lock():
            for file in sorted(self._directory.glob("layer-*/directory")):
                layers.append(Layer(dataclass_json.decode(OfferedDirectory, file.read_bytes()), file.parent))
                standby_read_only_mount.detach_scratch_layer(layers[-1].directory.path)
        return layers

    def _offered(self) -> Iterator[OfferedDirectory]:
        for file in sorted(self._directory.glob("*.offer")):
            with suppress(dataclass_json.DecodeError):  # The run directory was full.
                yield from dataclass_json.decode(tuple[OfferedDirectory, ...], file.read_bytes())

    def _mount_layer(self, directory: OfferedDirectory) -> None:
        storage = Path(tempfile.mkdtemp(prefix="layer-", dir=self._directory))
        _mount("hasys", storage, "tmpfs", f"size={LAYER_SIZE},mode=700")
        (storage / "directory").write_bytes(dataclass_json.encode(directory))
        upper, work, root = storage / "upper", storage / "work", os.stat(directory.path)
        upper.mkdir()
        work.mkdir()
        os.chown(upper, root.st_uid, root.st_gid)  # The overlay's root shows the attributes of the upper directory.
        upper.chmod(stat.S_IMODE(root.st_mode))
        selinux.set_label(upper, selinux.label_of(directory.path))
        paths = {"lowerdir": directory.path, "upperdir": upper, "workdir": work}
        options = ",".join(f"{key}=" + re.sub(r"[\\,:]", r"\\\g<0>", str(path)) for key, path in paths.items())
        # With metacopy, 'chown -R' does not copy a database into memory.
        _mount(standby_read_only_mount.SCRATCH_SOURCE, directory.path, "overlay", f"{options},index=off,metacopy=on")

    def _offer_file(self, group: str) -> Path:
        return self._directory / f"{group}.offer"

    @contextmanager
    def _lock(self) -> Iterator[None]:
        descriptor = os.open(self._directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield
        finally:
            os.close(descriptor)


def _differs(file: Path, original: Path) -> bool:
    """Return whether a file in the upper directory of a layer has content that ``original`` lacks."""
    status = file.lstat()
    if stat.S_ISLNK(status.st_mode):
        return not original.is_symlink() or original.readlink() != file.readlink()
    if not stat.S_ISREG(status.st_mode) or not status.st_size or _METADATA_ONLY in os.listxattr(file):
        return False
    try:
        return not filecmp.cmp(file, original, shallow=False)
    except OSError:
        return True


def _mount(source: str, path: Path | str, file_system: str, options: str) -> None:
    arguments = source.encode(), os.fsencode(path), file_system.encode(), ctypes.c_ulong(0), os.fsencode(options)
    call_libc("mount", *arguments)
