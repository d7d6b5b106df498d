"""Reduce unpackaged software to one digest, at a low cost while it does not change.

An installer creates, renames or deletes files, which changes their directory. A pass therefore checks only the
directories. A sweep over all files finds those that were overwritten in place, and reads only those that have changed.
Everything that is remembered is in one file for each piece of software, so no process has to keep it in memory.
"""

import hashlib
import json
import logging
import os
import stat
import zlib
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import NamedTuple

from hasys.comparison.config_text import Digester
from hasys.comparison.machine import is_settled
from hasys.comparison.software import listing
from hasys.comparison.software.listing import DIST_INFO, ProgramFile
from hasys.util.files import open_without_blocking, read_or_empty, replacing

log = logging.getLogger(__name__)

CACHE_DIRECTORY = "software-digests"
"""The name of the directory in the node's data directory."""
SPARE_ENTRIES = 2000
"""The number of entries that a pass sweeps although their sweep is not due. Small programs thus get one every time."""
SWEEP_SECONDS, ENTRIES_PER_SECOND = 300.0, 100
"""The interval between sweeps, and the average rate of entries that lengthens it for a very large tree."""
MAX_HASHED_BYTES = 32 << 20
"""Of a larger file, half of this is read at each end. An executable has its build ID there, and a JAR its checksums."""
PASS_SECONDS = 4.0
"""The time that one pass may spend on sweeps. The next pass continues."""
BUCKETS = 64
"""The number of digests for the code that no installer owns. An additional file can hide a change only in its own."""
MAX_NAMING_SCRIPTS = 3
"""The number of scripts with the node's name in one bucket, up to which each may be either equal or adapted."""
_BOOKKEEPING = tuple(f"{DIST_INFO}/{name}" for name in ("RECORD", "INSTALLER", "REQUESTED", "direct_url.json"))
"""These files say how a distribution was installed, so they differ between equal installations."""


class Summary(NamedTuple):
    """The first line of a cache file. The second has the digest of each file, and only a sweep parses it."""

    digest: str = ""
    """That of the files that an installer owns. It is empty while the first reading of some files is unfinished."""
    files: int = 0
    visited: int = 0
    directories: dict[str, list[str]] = {}  # noqa: RUF012  # Never modified.
    """The signature of each directory, and that of its program files."""
    buckets: dict[str, list[str]] = {}  # noqa: RUF012  # Never modified.
    """The other files, divided by their names: their number, and the digests of which another node must share one."""


class SoftwareDigests:
    """The digests of one pass."""

    def __init__(
        self, directory: Path, clock: Callable[[], float], identities: tuple[str, ...] = (), requested_at: float = 0.0
    ) -> None:
        """Software whose last sweep was before ``requested_at`` gets another one."""
        self._requested_at = requested_at
        self.is_unfinished = False
        """Whether the pass has run out of time."""
        self._directory, self._clock, self._digester = directory, clock, Digester(b"", identities)
        self._remaining, self._spare_entries = PASS_SECONDS, SPARE_ENTRIES
        self._used: set[str] = set()

    def summarize(self, path: str, excluded: Collection[str]) -> Summary | None:
        """Return the summary of the software at a real path, or None if this pass cannot finish it."""
        scope = os.path.dirname(path) if path.endswith(DIST_INFO) else path
        excluded = frozenset(item for item in excluded if item.startswith(f"{scope}/"))
        file = self._directory / _hash(path, *sorted(excluded), *self._digester.identities)
        self._used.add(file.name)
        summary, rest = _load(file)
        if self._remaining > 0 and summary.visited <= self._spare_entries:
            self._spare_entries -= summary.visited
        elif summary.digest and not self._is_sweep_due(file, summary) and not _has_changed(path, summary, excluded):
            return summary
        started = self._clock()
        try:
            return self._sweep(path, excluded, file, summary, json.loads(rest))
        finally:
            self._remaining -= abs(self._clock() - started)

    def remove_unused(self) -> None:
        """Delete the cache of the software that this pass has not asked for."""
        with suppress(OSError):
            for name in set(os.listdir(self._directory)) - self._used:
                (self._directory / name).unlink()

    def _is_sweep_due(self, file: Path, summary: Summary) -> bool:
        interval = max(SWEEP_SECONDS, summary.visited / ENTRIES_PER_SECOND)
        with suppress(OSError):
            swept_at = file.stat().st_mtime
            is_requested = swept_at < self._requested_at <= self._clock()
            self.is_unfinished |= is_requested and self._remaining <= 0
            return self._remaining > 0 and (is_requested or abs(self._clock() - swept_at) >= interval)
        return True

    def _sweep(
        self, path: str, excluded: Collection[str], file: Path, old: Summary, known: dict[str, str]
    ) -> Summary | None:
        files, directories, visited = list[ProgramFile](), dict[str, list[str]](), 0
        is_tree = os.path.isdir(path)
        for top in [path] if is_tree else listing.find_metadata(path):
            for directory, contents in listing.walk(top, excluded):
                directories[directory] = [_sign_path(directory), _sign_contents(contents)]
                files += contents.files
                visited += contents.visited
        if not is_tree:
            files = listing.list_files(path, excluded)
            visited = len(files) + 1
        hashes, total, is_complete = dict[str, str](), hashlib.sha256(), True
        # A walk cannot be resumed, so the time limit applies only to the reading of files.
        deadline, loose = self._clock() + self._remaining, dict[str, list[list[str]]]()
        start = len(path if is_tree else os.path.dirname(path))
        for item in files:
            name, signature = item.path[start:], _sign(item.info)
            seen, _, digest = known.get(name, "").partition("=")
            if seen != signature or not signature:
                if self._clock() > deadline:
                    is_complete = False
                    continue
                digest = " ".join((hash_file(item), *listing.describe_script(item, self._digester).values()))
            hashes[name] = f"{signature}={digest}"
            exact, *forms = digest.split()
            prefix = f"{name}\0{item.info.st_mode & stat.S_IXUSR}\0"
            if not listing.is_installed(path, item.path):
                bucket = str(zlib.crc32(os.fsencode(name)) % BUCKETS)
                loose.setdefault(bucket, []).append([prefix + form for form in dict.fromkeys(forms or [exact])])
            elif not name.endswith(_BOOKKEEPING):
                total.update(os.fsencode(f"{prefix}{exact}\0"))
        count = sum(not name.endswith(_BOOKKEEPING) for name in hashes)
        buckets = {bucket: [str(len(rows)), *_hash_bucket(rows)] for bucket, rows in loose.items()}
        summary = Summary(total.hexdigest() if is_complete else "", count, visited, directories, buckets)
        self._save(file, None if (summary, hashes) == (old, known) else (summary, hashes))
        self.is_unfinished |= not is_complete
        return summary if is_complete else None

    def _save(self, file: Path, parts: Iterable[object] | None) -> None:
        """Write the parts, if there are any. The modification time records the sweep."""
        try:
            if parts is not None:
                content = "\n".join(map(json.dumps, parts)).encode()
                self._directory.mkdir(mode=0o700, exist_ok=True)
                with replacing(file, durable=False) as stream:
                    stream.write(_checksum(content) + content)
            os.utime(file, (self._clock(),) * 2)
        except OSError as error:
            log.warning("cannot write %s: %s", file, error.strerror)


def _load(file: Path) -> tuple[Summary, bytes]:
    """Return the summary and the second line. A damaged file counts as missing."""
    data = read_or_empty(file)
    if data[:8] == _checksum(memoryview(data)[8:]):
        head, _, rest = data[8:].partition(b"\n")
        with suppress(ValueError, TypeError):
            return Summary(*json.loads(head)), rest
    return Summary(), b"{}"


def _checksum(content: bytes | memoryview) -> bytes:
    return b"%08x" % zlib.crc32(content)


def _has_changed(root: str, summary: Summary, excluded: Collection[str]) -> bool:
    """A directory also changes with the logs and the data in it, which are no reason for a sweep."""
    return any(
        (not signature or _sign_path(directory) != signature)
        and _sign_contents(listing.read_directory(root, directory, excluded)) != contents
        for directory, (signature, contents) in summary.directories.items()
    )


def _sign(info: os.stat_result) -> str:
    """Return a text that changes with the content of an entry, or "" if it is too early to rely on that."""
    if not is_settled(info.st_ctime_ns):
        return ""
    return f"{info.st_ino:x}.{info.st_size:x}.{info.st_ctime_ns:x}"


def _sign_path(path: str) -> str:
    try:
        return _sign(os.lstat(path))
    except OSError:
        return ""


def _sign_contents(contents: listing.Contents) -> str:
    files = (f"{path} {info.st_ino} {info.st_size} {info.st_ctime_ns}" for path, info in contents.files)
    return _hash(*files, *contents.directories)


def _hash(*parts: str) -> str:
    return hashlib.sha256(os.fsencode("\0".join(parts))).hexdigest()[:16]


def _hash_bucket(rows: list[list[str]]) -> list[str]:
    """Return a digest for each combination. A script that names this node has a second form without the name."""
    if sum(len(forms) > 1 for forms in rows) > MAX_NAMING_SCRIPTS:
        return [_hash(*(forms[index] for forms in rows)) for index in (0, -1)]
    return [_hash(*combination) for combination in product(*rows)]


def hash_file(file: ProgramFile) -> str:
    try:
        if stat.S_ISLNK(file.info.st_mode):
            return _hash("link", os.readlink(file.path))
        size, digest = file.info.st_size, hashlib.sha256(b"%d " % file.info.st_size)
        half = MAX_HASHED_BYTES // 2
        with open(file.path, "rb", buffering=0, opener=open_without_blocking) as stream:
            for begin, end in ((0, size),) if size <= MAX_HASHED_BYTES else ((0, half), (size - half, size)):
                for offset in range(begin, end, 1 << 20):
                    digest.update(os.pread(stream.fileno(), min(1 << 20, end - offset), offset))
        return digest.hexdigest()[:16]
    except OSError:
        return "unreadable"
