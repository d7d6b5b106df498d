"""Carry out a plan for files. Each file appears completely or not at all."""

import grp
import os
import pwd
import shutil
import stat
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from hasys.directories.protocol.sparse import nonzero_page_runs
from hasys.features.protect.steps.preparation.blueprint import DIRECTORY, FILE, LINK, Entry
from hasys.features.protect.steps.preparation.channel import Reader
from hasys.features.protect.steps.preparation.entries import CONFIG_TREES, read_xattrs, sign_tree
from hasys.features.protect.steps.preparation.file_plan import FilePlan
from hasys.linux import file_attributes, selinux
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import Refused
from hasys.util import commands
from hasys.util.files import replacing
from hasys.util.offers import MAX_RANGES, MAX_READ_BYTES

_PROGRESS_BYTES = 256 << 20


async def copy_files(plan: FilePlan, channel: Reader, on_progress: Callable[[str], None]) -> None:
    """Change the files. The caller has put those that are replaced or removed into the quarantine."""
    for path in plan.removed:
        _require_unchanged(plan, path)
        with _pinned(path) as place:
            if place.is_dir() and not place.is_symlink():
                shutil.rmtree(place)
            else:
                place.unlink(missing_ok=True)
    for entry in plan.written:
        if entry.type != FILE:
            _require_unchanged(plan, plan.locations[entry.path])
            create_entry(entry, plan.locations[entry.path])
    files = [entry for entry in plan.written if entry.type == FILE]
    total, done, links = sum(entry.size for entry in files), 0, dict[str, str]()
    async for entry, head in read_heads(files, channel):
        await _write_file(entry, plan, head, channel, links)
        before, done = done, done + entry.size
        if done // _PROGRESS_BYTES > before // _PROGRESS_BYTES:
            on_progress(
                msg("preparation.copied", "copied {done} of {size}", done=format_bytes(done), size=format_bytes(total))
            )
    for entry in plan.adjusted:
        with _pinned(plan.locations[entry.path]) as place:
            _adjust(place, entry)
    _finish([plan.locations[entry.path] for entry in plan.written])


async def read_heads(files: Sequence[Entry], channel: Reader) -> AsyncIterator[tuple[Entry, bytes]]:
    """Yield the beginning of each file that the source still has. Small files share a request."""
    for batch in _split(files):
        heads = await channel.read([(entry.path, 0, _first_length(entry)) for entry in batch])
        for entry, head in zip(batch, heads, strict=True):
            if head is not None:
                yield entry, head


async def write_content(file: BinaryIO, entry: Entry, head: bytes, channel: Reader) -> None:
    _append(file, head)
    if head and len(head) == _first_length(entry):
        async for part in channel.stream(entry.path, len(head)):
            _append(file, part)
    file.truncate()
    file.flush()


def create_entry(entry: Entry, path: str) -> None:
    """Create a directory or a symbolic link."""
    with _pinned(path) as place:
        _make_room(place, entry)
        if entry.type == LINK:
            place.symlink_to(entry.content)  # A Path would drop a trailing slash.
        else:
            place.mkdir(mode=entry.mode, exist_ok=True)
        _adjust(place, entry)


async def _write_file(entry: Entry, plan: FilePlan, head: bytes, channel: Reader, links: dict[str, str]) -> None:
    _require_unchanged(plan, path := plan.locations[entry.path])
    with _pinned(path) as place:
        _make_room(place, entry)
        if entry.same_as and (first := links.setdefault(entry.same_as, path)) != path:
            with suppress(OSError), _pinned(first) as original:  # If a link is impossible, a copy does as well.
                os.link(original, place, follow_symlinks=False)
                return
        # After a power loss the next run repairs a file, unless it accepts any content there.
        with replacing(place, durable=not entry.is_required or path.startswith(CONFIG_TREES)) as file:
            await write_content(file, entry, head, channel)
            _set_permissions(file.fileno(), entry)
            os.utime(file.fileno(), ns=(entry.modified_ns, entry.modified_ns))
            _require_unchanged(plan, path)  # A large file takes minutes to arrive.


def _require_unchanged(plan: FilePlan, path: str) -> None:
    """Refuse to destroy what the quarantine lacks. A job can write here, or the group can fail over to this node."""
    if plan.signatures is not None and not sign_tree(path) <= plan.signatures.get(path, frozenset()):
        raise _changed(path)


def _append(file: BinaryIO, data: bytes) -> None:
    """Write at the current position, and leave holes for pages of zeros."""
    start = file.tell()
    for offset, run in nonzero_page_runs(data):
        file.seek(start + offset)
        file.write(run)
    file.seek(start + len(data))


def _first_length(entry: Entry) -> int:
    """One more byte than expected shows whether the file has grown. An entry without a digest is created empty."""
    return min(entry.size + 1, MAX_READ_BYTES) if entry.content or entry.size else 0


def _split(files: Sequence[Entry]) -> Iterator[list[Entry]]:
    batch, size = list[Entry](), 0
    for entry in files:
        if len(batch) == MAX_RANGES or size + _first_length(entry) > MAX_READ_BYTES:
            yield batch
            batch, size = [], 0
        batch.append(entry)
        size += _first_length(entry)
    if batch:
        yield batch


@contextmanager
def _pinned(path: str) -> Iterator[Path]:
    """Yield a name for a real path that stays in its directory, even if a user replaces a parent with a link."""
    parent, name = os.path.split(path)
    descriptor = os.open(parent, os.O_PATH | os.O_DIRECTORY)
    try:
        if os.readlink(handle := f"/proc/self/fd/{descriptor}") != parent:
            raise _changed(parent)
        yield Path(handle, name)
    except OSError as error:
        raise OSError(error.errno, error.strerror, path) from None
    finally:
        os.close(descriptor)


def _changed(path: str) -> Refused:
    return Refused(msg("preparation.path_changed", t"{path!r} has changed during the copy"))


def _make_room(place: Path, entry: Entry) -> None:
    if place.is_dir() and not place.is_symlink():
        if entry.type != DIRECTORY:
            shutil.rmtree(place)
    elif entry.type != FILE:
        place.unlink(missing_ok=True)


def _adjust(place: Path, entry: Entry) -> None:
    descriptor = os.open(place, os.O_PATH | os.O_NOFOLLOW)
    try:
        if stat.S_ISLNK(os.fstat(descriptor).st_mode) != (entry.type == LINK):
            raise _changed(entry.path)
        _set_permissions(descriptor, entry)
    finally:
        os.close(descriptor)


def _set_permissions(descriptor: int, entry: Entry) -> None:
    handle = f"/proc/self/fd/{descriptor}"
    try:
        uid = int(entry.user) if entry.user.isdecimal() else pwd.getpwnam(entry.user).pw_uid
        gid = int(entry.group) if entry.group.isdecimal() else grp.getgrnam(entry.group).gr_gid
    except KeyError as error:
        raise Refused(f"{entry.path}: {error.args[0]}") from None
    xattrs = None if entry.type == LINK else {name: bytes.fromhex(value) for name, value in entry.xattrs.items()}
    local = tuple(file_attributes.read_xattrs(handle).keys() - read_xattrs(handle).keys())
    file_attributes.set_attributes(handle, uid=uid, gid=gid, mode=entry.mode, xattrs=xattrs, ignored=local)


def _finish(paths: Sequence[str]) -> None:
    if paths and selinux.SELINUXFS.joinpath("enforce").exists() and shutil.which("restorecon"):
        names = b"".join(os.fsencode(path) + b"\0" for path in paths)
        commands.run(["restorecon", "-i", "-0", "-f", "-"], stdin=names, timeout=commands.UNTIL_STALLED)
    if directories := {os.stat(parent).st_dev: parent for parent in set(map(os.path.dirname, paths))}:
        commands.run(["sync", "--file-system", "--", *directories.values()], timeout=commands.UNTIL_STALLED)
