"""What a join sets aside, in a hidden folder of the copy: deleted when nobody needs it any more, or kept for an
operator where it lay, as a person looks for ``orders/invoice.pdf``."""

from __future__ import annotations

import errno
import os
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress

from hasys.directories import kernel
from hasys.directories.tree import DIRECTORY, HIDDEN, Node, Tree
from hasys.directories.writeback import Threads
from hasys.replication.changes import ASIDE

_GONE = "gone"
"""How the names of what is to be deleted begin."""
_SPARE = "spare"
"""An empty directory that replaces ``aside`` when its contents are kept. A full disk has no room to create one."""
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY


class Aside:
    """Of one copy."""

    def __init__(self, tree: Tree, threads: Threads) -> None:
        self._tree = tree
        self._threads = threads
        self._open()
        self._clean()

    def discard(self, names: Iterable[bytes]) -> Collection[bytes]:
        """See :class:`hasys.replication.port.Objects`."""
        aside, gone, token = self._tree.ids[ASIDE], [], os.urandom(4).hex()
        to = kernel.open_beneath(_fd(self._tree.root), HIDDEN, os.O_RDONLY | os.O_DIRECTORY)
        for number, name in enumerate(names):
            with suppress(OSError):
                node, _ = self._tree.look(aside, name)
                is_used = node.uses or node.lookups
                self._tree.drop(node)
                if not is_used:
                    os.rename(name, f"{_GONE}-{token}-{number}", src_dir_fd=_fd(aside), dst_dir_fd=to)
                    gone.append(name)
        os.close(to)
        self._clean()
        return gone

    def clear(self, keep: str, places: Mapping[bytes, bytes]) -> Sequence[str]:
        """See :class:`hasys.replication.port.Objects`."""
        aside, kept = self._tree.ids[ASIDE], list[str]()
        if not os.listdir(_fd(aside)):
            return kept
        if keep:
            self.reserve()
        self._tree.detach(aside)
        name = f"{'kept' if keep else _GONE}-{keep}-{os.urandom(4).hex()}"
        hidden = kernel.open_beneath(_fd(self._tree.root), HIDDEN, _DIRECTORY)
        try:
            os.rename("aside", name, src_dir_fd=hidden, dst_dir_fd=hidden)
            with suppress(FileNotFoundError):
                os.rename(_SPARE, "aside", src_dir_fd=hidden, dst_dir_fd=hidden)
            if keep:
                kept = restore(hidden, name, places)
                os.fsync(hidden)  # the quarantine is about to refer to this name
        finally:
            os.close(hidden)
        self._tree.let(aside)
        try:
            self._open()
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            self._delete(self._gone())  # that makes room, and somebody has to wait for it
            self._open()
        self._clean()
        return kept

    def reserve(self) -> None:
        """Create the spare directory if it is missing. Raises ``OSError``."""
        with suppress(FileExistsError):
            os.mkdir(self._path(_SPARE), 0o700)

    def is_kept(self, directory: str) -> bool:
        """See :class:`hasys.replication.port.Objects`."""
        return os.path.isdir(self._path(os.path.basename(directory)))

    def _clean(self) -> None:
        """Delete what no join needs any more, also what an earlier process left."""
        if gone := self._gone():
            self._threads.work(lambda: self._delete(gone), lambda _: None)

    def _gone(self) -> Sequence[str]:
        return [self._path(name) for name in os.listdir(self._path("")) if name.startswith(_GONE)]

    def _path(self, name: str) -> str:
        return f"/proc/self/fd/{_fd(self._tree.root)}/{HIDDEN.decode()}/{name}"

    @staticmethod
    def _delete(paths: Sequence[str]) -> bool:
        for path in paths:
            with suppress(OSError):
                os.unlink(path)
                continue
            with suppress(OSError):
                remove_tree(path)
        return True

    def _open(self) -> None:
        root = _fd(self._tree.root)
        for name in (HIDDEN, HIDDEN + b"/aside"):
            with suppress(FileExistsError):
                os.mkdir(name, 0o700, dir_fd=root)
        with suppress(OSError):  # it is tried again when it is needed
            self.reserve()
        fd = kernel.open_beneath(root, HIDDEN + b"/aside", os.O_RDONLY | os.O_DIRECTORY)
        node = Node(os.fstat(fd).st_ino, DIRECTORY, None, b"", None)
        node.file, node.id, node.uses = fd, ASIDE, 1
        self._tree.nodes[node.inode] = self._tree.ids[ASIDE] = node


def restore(hidden: int, folder: str, places: Mapping[bytes, bytes]) -> list[str]:
    """``places``: of what lies in the folder, by its names there. What has no place, or one that is taken, stays as it
    is. Returns the folder's path in its directory."""
    below = b"/proc/self/fd/%d/%s" % (hidden, folder.encode())
    for name, place in places.items():
        to = os.path.join(below, place)
        with suppress(OSError):
            _make_parents(below, place)
            if not os.path.lexists(to):
                os.rename(os.path.join(below, name), to)
    return [f"{HIDDEN.decode()}/{folder}"]


def _make_parents(top: bytes, path: bytes) -> None:
    """Create the directories that lead to ``path``. Raises ``OSError`` instead of following a kept symbolic link."""
    for name in path.split(b"/")[:-1]:
        top = os.path.join(top, name)
        with suppress(FileExistsError):
            os.mkdir(top, 0o700)
        if os.path.islink(top):
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))


def remove_tree(path: str) -> None:
    """Delete a directory of any depth, with one descriptor and without recursion. Raises ``OSError``.

    Symbolic links are not followed, and other file systems are not entered.
    """
    fd = os.open(path, _DIRECTORY | os.O_NOFOLLOW)
    try:
        names = os.listdir(fd)
        parents: list[tuple[int, str, list[str]]] = []  # the inode, the entry that was entered, and the entries left
        while names or parents:
            if names:
                name = names.pop()
                if (child := _unlink_or_open(fd, name)) is not None:
                    above, fd = fd, child
                    parents.append((os.fstat(above).st_ino, name, names))
                    os.close(above)
                    names = os.listdir(fd)
                continue
            inode, name, names = parents.pop()
            below, fd = fd, os.open("..", _DIRECTORY, dir_fd=fd)
            os.close(below)
            if os.fstat(fd).st_ino != inode:
                raise OSError(errno.ESTALE, "the directory was moved while it was being deleted")
            with suppress(OSError):
                os.rmdir(name, dir_fd=fd)
    finally:
        os.close(fd)
    os.rmdir(path)


def _unlink_or_open(directory: int, name: str) -> int | None:
    """Delete a file, or open a subdirectory. Errors are ignored, so that the other entries still free their space."""
    with suppress(OSError):
        try:
            os.unlink(name, dir_fd=directory)
        except IsADirectoryError:
            return kernel.open_beneath(directory, os.fsencode(name), _DIRECTORY)
    return None


def _fd(node: Node) -> int:
    assert node.file is not None
    return node.file
