"""Two replicas in one process: each change to a served directory is applied to the second replica at once."""

import argparse
import os
import stat as modes
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from hasys.directories.fs import filesystem, inode_cache_limiter
from hasys.directories.fs.shared_fuse_handler_state import NullReplicator
from hasys.directories.fs.tree import Tree
from hasys.directories.fuse import mount, protocol
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.protocol.changes import ROOT, Change, Created, Linked, ObjectId, Removed, Renamed
from hasys.directories.protocol.storage_interfaces import ApplyError
from hasys.directories.storage.file_access_by_id import DiskStore


class Mirror(NullReplicator):
    """A ``Replicator`` that has one secondary replica, in the same process."""

    def __init__(self, primary: DiskStore, secondary: DiskStore) -> None:
        super().__init__(primary)
        self._primary, self._secondary = primary, secondary
        self._known = {ROOT}
        self.errors: list[str] = []
        """The changes that could not be applied to the secondary replica."""

    def after_change(self, changes: Sequence[Change], reply: Callable[[], None]) -> None:
        for change in changes:
            try:
                for id in _referenced_ids(change):
                    self._locate(id)
                self._secondary.apply(change)
                if isinstance(change, Created):
                    self._known.add(change.id)
            except ApplyError as error:
                self.errors.append(f"{change}: {error}")
        reply()

    def resend_range(self, id: ObjectId, offset: int, length: int, reply: Callable[[], None]) -> None:
        self.errors.append(f"unsure of {id.hex()} from {offset}, {length} bytes")
        reply()

    def forget(self, id: ObjectId) -> None:
        if id in self._known and id != ROOT:
            self._known.remove(id)
            self._secondary.forget(id)

    def _locate(self, id: ObjectId) -> None:
        if id not in self._known:
            location = self._primary.location(id)
            assert location is not None, "named without a name"
            self._locate(location.parent)
            self._secondary.locate(id, location.parent, location.name)
            self._known.add(id)


def _referenced_ids(change: Change) -> Iterator[ObjectId]:
    match change:
        case Created() | Removed():
            yield change.parent
        case Renamed():
            yield change.parent
            yield change.to
        case Linked():
            yield change.id
            yield change.parent
        case _:
            yield change.id


def snapshot_tree(root: Path) -> dict[bytes, tuple[object, ...]]:
    """Return, for each path, the content and metadata that must be equal on all replicas."""
    snapshot: dict[bytes, tuple[object, ...]] = {}
    top, inodes = os.fsencode(root), dict[int, bytes]()
    for directory, subdirectories, files in os.walk(top):
        if directory == top:
            subdirectories.remove(b".hasys")
        for name in (b".", *subdirectories, *files):
            path = os.path.join(directory, name)
            status = os.lstat(path)
            kind = modes.S_IFMT(status.st_mode)
            snapshot[path[len(top) :]] = (
                oct(status.st_mode),
                status.st_uid,
                status.st_gid,
                status.st_rdev,
                status.st_mtime_ns,
                inodes.setdefault(status.st_ino, path[len(top) :]) if not modes.S_ISDIR(kind) else "",
                Path(os.fsdecode(path)).read_bytes() if modes.S_ISREG(kind) else b"",
                os.readlink(path) if modes.S_ISLNK(kind) else b"",
                {
                    name: os.getxattr(path, name, follow_symlinks=False)[: 16 if name == "trusted.hasys.id" else None]
                    for name in os.listxattr(path, follow_symlinks=False)
                },
            )
    return snapshot


class MirroredDirectory:
    """A served directory and its secondary replica, run by a child process.

    The child exits with the test process, which also ends the mount.
    """

    def __init__(self, primary: Path, secondary: Path, *options: str) -> None:
        self.primary, self.secondary = primary, secondary
        for path in (primary, secondary):
            path.mkdir(exist_ok=True)
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tests.support.lab.mirror", str(primary), str(secondary), *options],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        assert self._read_line() == "mounted"

    def cached_node_count(self) -> int:
        """Return the number of objects in the cache of the worker."""
        assert self._process.stdin is not None
        self._process.stdin.write("\n")
        self._process.stdin.flush()
        return int(self._read_line())

    def stop(self) -> list[str]:
        """Unmount the directory, and return the changes that could not be applied to the secondary replica."""
        for path in mount.mount_points(str(self.primary)):
            mount.unmount(path)
        errors = self._process.communicate(timeout=30)[0].splitlines()
        assert self._process.returncode == 0
        return errors

    def kill(self) -> None:
        """Force the unmount and kill the child, in any state."""
        for path in mount.mount_points(str(self.primary)):
            mount.force_unmount(path)
        self._process.kill()
        self._process.communicate()

    def _read_line(self) -> str:
        assert self._process.stdout is not None
        return self._process.stdout.readline().strip()


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("here")
    parser.add_argument("there")
    parser.add_argument("--exclude", action="append", default=[])
    parser.add_argument("--most", type=int, default=inode_cache_limiter.MAX_CACHED_NODES)
    parser.add_argument("--open", type=int, default=4096, help="descriptors")
    parser.add_argument("--write-back", action="store_true")
    parser.add_argument("--old-protocol", action="store_true", help="accept only the FUSE features of Linux 4.18")
    args = parser.parse_args()
    if args.old_protocol:
        protocol._WANTED_FEATURES &= protocol.InitFlag.MAX_PAGES - 1
        vars(inode_cache_limiter)["NOTIFY_PRUNE"] = 1000  # The kernel refuses a code that it does not know.
    inode_cache_limiter.MAX_CACHED_NODES = args.most
    loop = EventLoop()

    def open_store(path: str) -> DiskStore:
        exclude = [os.fsencode(name) for name in args.exclude]
        tree = Tree(os.open(path, os.O_RDONLY | os.O_DIRECTORY), exclude)
        tree._max_open = args.open
        return DiskStore(tree, loop)

    primary, secondary = open_store(args.here), open_store(args.there)
    mirror = Mirror(primary, secondary)
    filesystem.FuseFileSystem(
        args.here, primary, mirror, loop, lambda: secondary.sync(lambda _: loop.stop()), write_back=args.write_back
    )

    def on_stdin(_: int) -> None:
        if os.read(0, 1):
            print(len(primary.tree.nodes), flush=True)
        else:
            loop.unwatch(0)
            if not mount.mount_points(args.here):
                return
            loop.stop()

    loop.watch(0, on_stdin)
    print("mounted", flush=True)
    loop.run()
    print(*mirror.errors, sep="\n", end="")
    return 0


if __name__ == "__main__":
    sys.exit(main())
