"""Run real clone processes against the workers of a test environment, and change and compare whole trees."""

import errno
import os
import random
import stat
import struct
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from hasys.directories.clone import location, messages
from hasys.directories.fs import syscalls
from hasys.directories.protocol.sparse import PUNCH_HOLE
from hasys.model.errors import Refused
from hasys.util import dataclass_json
from tests.support.directories.environment import GROUP, Node, snapshot_tree

_ACL = struct.pack("<I" + "HHi" * 5, 2, 1, 7, -1, 2, 5, 1234, 4, 5, -1, 16, 5, -1, 32, 0, -1)
"""Grants the user 1234 access."""
_INAPPLICABLE = {errno.EEXIST, errno.ENOTEMPTY, errno.EISDIR, errno.ENOTDIR, errno.EINVAL, errno.EXDEV, errno.ENODATA}


def make_request(node: Node, *, is_backup: bool = True) -> messages.CloneRequest:
    assert node.settings is not None
    paths = tuple(directory.path for directory in node.settings.directories)
    return messages.CloneRequest(str(node.run_dir), {GROUP: paths}, is_backup)


def start_clone(node: Node, *, is_backup: bool = True) -> subprocess.Popen[bytes]:
    """Start a clone process, which ends with its ``with`` block."""
    command = make_request(node, is_backup=is_backup).command()
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def read_result(process: subprocess.Popen[bytes]) -> messages.CloneReady:
    """Wait for the next message of a clone process. Raises ``Refused`` if that is a failure."""
    assert process.stdout is not None
    message = dataclass_json.decode(messages.ToAgent, process.stdout.readline())
    if isinstance(message, messages.CloneFailed):
        raise Refused(message.text)
    assert isinstance(message, messages.CloneReady)
    return message


def make_clone(node: Node, *, is_backup: bool = True) -> messages.CloneReady:
    with start_clone(node, is_backup=is_backup) as process:
        return read_result(process)


@contextmanager
def open_on_disk(path: Path) -> Iterator[Path]:
    """Yield a path to a replicated directory as it is on disk, with its metadata directory."""
    fd = location.run_uncovered(str(path), lambda: os.open(path, os.O_RDONLY))
    try:
        yield Path(f"/proc/{os.getpid()}/fd/{fd}")
    finally:
        os.close(fd)


def describe_exactly(root: Path) -> dict[str, tuple[object, ...]]:
    """Add to :func:`snapshot_tree` what only a local copy shares: hard links, and the times of directories."""
    result, first_names = {}, dict[int, str]()
    for name, (*properties, _) in sorted(snapshot_tree(root).items()):
        status, names = (root / name).lstat(), os.listxattr(root / name, follow_symlinks=False)
        xattrs = {x: os.getxattr(root / name, x, follow_symlinks=False) for x in names if x != "trusted.hasys.id"}
        result[name] = *properties, xattrs, status.st_mtime_ns, first_names.setdefault(status.st_ino, name)
    return result


def change_randomly(root: Path, rng: random.Random) -> None:
    """Make one change of any kind. There are few names, so that they and the inode numbers are often reused."""
    modes = {path: path.lstat().st_mode for path in sorted(root.rglob("*"))}
    directories = [root, *(path for path in modes if stat.S_ISDIR(modes[path]))]
    files = [path for path in modes if stat.S_ISREG(modes[path])]
    new = rng.choice(directories) / rng.choice(("a", "b", "c", "d", "e", "\udcff\n", "x.tmp"))
    try:
        if not files or (len(modes) < 50 and rng.random() < 0.3):
            _create(new, rng)
        elif (choice := rng.random()) < 0.4:
            _change_data(rng.choice(files), rng)
        elif choice < 0.55:
            _change_attributes(rng.choice(files + directories), rng)
        else:
            _change_names(list(modes), new, rng)
    except OSError as error:
        if error.errno not in _INAPPLICABLE:
            raise


def _create(path: Path, rng: random.Random) -> None:
    match rng.randrange(10):
        case 0 | 1 | 2:
            path.mkdir()
        case 3:
            path.symlink_to(f"missing-{rng.random()}")
        case 4:
            os.mkfifo(path)
        case _:
            with path.open("xb") as file:
                file.write(rng.randbytes(rng.choice((0, 100, 9000, 300_000))))
                file.truncate(rng.choice((None, 20_000)))


def _change_data(path: Path, rng: random.Random) -> None:
    size = path.stat().st_size
    offset = rng.randrange(size + rng.choice((1, 1, 1, 50_000, max(1, (5 << 20) - size))))
    with path.open("r+b", buffering=0) as file:
        match rng.randrange(6):
            case 0:
                file.truncate(offset)
                file.truncate(rng.choice((offset, size)))
            case 1:
                syscalls.allocate(file.fileno(), rng.choice((0, PUNCH_HOLE)), offset, rng.randrange(1, 200_000))
            case _:
                os.pwrite(file.fileno(), rng.randbytes(rng.choice((1, 4096, 70_000))), offset)


def _change_attributes(path: Path, rng: random.Random) -> None:
    acl = "system.posix_acl_default" if path.is_dir() else "system.posix_acl_access"
    rng.choice(
        (
            lambda: path.chmod(rng.randrange(0o10000)),
            lambda: os.chown(path, rng.randrange(3), rng.randrange(3)),
            lambda: os.utime(path, (1, 1)),
            lambda: os.setxattr(path, "user.note", rng.randbytes(8)),
            lambda: os.setxattr(path, acl, _ACL),
            lambda: os.removexattr(path, rng.choice((acl, "user.note"))),
        )
    )()


def _change_names(paths: Sequence[Path], new: Path, rng: random.Random) -> None:
    path = rng.choice(paths)
    match rng.randrange(7):
        case 0 if not path.is_dir():
            os.link(path, new, follow_symlinks=False)
        case 1:
            syscalls.rename(-1, bytes(path), -1, bytes(rng.choice(paths)), syscalls.EXCHANGE)
        case 2 | 3:
            for entry in (*sorted(path.rglob("*"), reverse=True), path)[:8]:
                (os.rmdir if entry.is_dir() else os.unlink)(entry)
        case _:
            path.rename(new)
