"""Preserve the diverged commits of a former primary whose disk has no room for a copy of the whole database.

The result can be started like a whole copy. Its largest tables are sparse files with only the pages that the diverged
WAL has changed. Every other page of those tables is as it was at the fork, so the new primary took over with it.
Whatever is needed to read the changed rows stays whole: catalogs, TOAST tables and indexes. See
docs/development/architecture/processes.md.
"""

import os
import re
import shutil
import struct
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.config.state.quarantine import disk_usage, has_space
from hasys.resources.postgresql import control_data, data_copy_for_admin_inspection, divergence
from hasys.resources.postgresql.atomic_file_io import read_file, write_file
from hasys.resources.postgresql.control_data import FIRST_USER_OID
from hasys.resources.postgresql.divergence import WalSpan
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.util import commands
from hasys.util.files import is_directory, read_or_empty

MIN_TABLE_BYTES = 16 << 20
"""Smaller tables stay whole."""
_BLOCK_REFERENCE = re.compile(r"blkref #\d+: rel \d+/(\d+)/(\d+) (?:fork (\w+) )?blk (\d+)")
_RELATION_FILE = re.compile(r"(\d+)(?:\.(\d+))?")
_PAGE_HEADER = struct.Struct("=12xH2xH6x")
"""``pd_lower`` and ``pd_special`` of PostgreSQL's ``PageHeaderData``."""
_TUPLE_HEADER = struct.Struct("=18xHHB")
"""``t_infomask2``, ``t_infomask`` and ``t_hoff`` of ``HeapTupleHeaderData``."""
_ATTRIBUTE_COUNT_MASK, _HAS_NULL, _HAS_VARIABLE_WIDTH, _LINE_POINTER_NORMAL = 0x7FF, 1, 2, 1
_MAX_TOAST_CHUNKS = 1 << 23
"""More chunks than a value of 1 GB has, whatever the page size."""
_FILES_PER_COMMAND = 500
_NO_INDEX_SCANS = "".join(f"enable_{kind}scan = off\n" for kind in ("index", "indexonly", "bitmap"))
"""The settings of a partial copy. They also identify one, so they must not change."""
_WARNING = """\
THIS COPY IS PARTIAL, because the disk had no room for a whole one. Never use it in place of the database.
The tables below have only the pages that changed around the failover. These hold every row that the lost commits
inserted or updated. The new primary took over with all other pages. Deletions are listed by pg_waldump.

{tables}

So that nobody mistakes such a table for a whole one, reading it fails with "invalid page". To read its rows, first run:

  set zero_damaged_pages = on;

"""


@dataclass(frozen=True, slots=True)
class PartialCopy:
    """The plan of a partial copy."""

    cluster: PostgresCluster
    size: int
    """The bytes that the copy needs."""
    page_size: int
    pages: Mapping[Path, frozenset[int]]
    """The pages that are kept of each file that is not copied whole."""
    old_wal: frozenset[Path]
    """The segments that precede both the last checkpoint and the fork."""

    def create(self, target: Path) -> None:
        """Make the copy durably in the empty directory ``target``. Raise ``OSError`` on failure."""
        for name, source in data_copy_for_admin_inspection.source_directories(self.cluster).items():
            self._copy_directory(source, target / name)
        data_copy_for_admin_inspection.make_standalone(self.cluster, target, None, self.cluster.data)
        if self.pages:
            self._warn_readers(target)
        commands.run(("sync", "--file-system", "--", target), timeout=commands.UNTIL_STALLED)

    def _warn_readers(self, target: Path) -> None:
        tables = (
            f"  pg_database.oid {path.parent.name}, pg_class.relfilenode {path.name}"
            for path in self.pages
            if not path.suffix
        )
        text = _WARNING.format(tables="\n".join(tables)) + (target / "README").read_text()
        write_file(target / "README", text, self.cluster.user, 0o644)
        settings = target / "data" / "postgresql.conf"  # A scan of an index would not meet the invalid pages.
        write_file(settings, settings.read_text() + _NO_INDEX_SCANS, self.cluster.user)

    def _copy_directory(self, source: Path, target: Path) -> None:
        target.mkdir()
        whole = []
        for path in source.iterdir():
            if path in self.pages:
                self._copy_pages(path, target / path.name)
            elif is_directory(path) and not path.is_symlink():
                self._copy_directory(path, target / path.name)
            elif path not in self.old_wal:
                whole.append(path)
        for start in range(0, len(whole), _FILES_PER_COMMAND):
            files = whole[start : start + _FILES_PER_COMMAND]
            commands.run(("cp", "--archive", "--reflink=auto", "--", *files, target), timeout=commands.UNTIL_STALLED)
        _copy_ownership(source, target)

    def _copy_pages(self, source: Path, target: Path) -> None:
        size, kept = source.stat().st_size, self.pages[source]
        with source.open("rb") as reader, target.open("xb") as writer:
            for page in sorted(kept):
                writer.seek(reader.seek(page * self.page_size))
                writer.write(reader.read(self.page_size))
            # A hole reads as an empty page. One invalid page makes a dump fail instead of silently lacking rows.
            writer.seek(next(page for page in range(len(kept) + 1) if page not in kept) * self.page_size)
            writer.write(b"\xff" * self.page_size)
            writer.truncate(size)
        _copy_ownership(source, target)


def is_partial(location: Path) -> bool:
    """Return whether the copy in this entry lacks pages. Either sign suffices, because its reader may edit one."""
    settings, readme = read_file(location / "data" / "postgresql.conf"), read_file(location / "README")
    return _NO_INDEX_SCANS in settings or "zero_damaged_pages" in readme


def plan(cluster: PostgresCluster, spans: Sequence[WalSpan], parent: Path) -> PartialCopy | None:
    """Plan a copy below ``parent``. Return None unless it is known which pages the diverged WAL has changed.

    If leaving out old WAL is not enough, tables are reduced, the largest first, until half of the free space remains.
    """
    control = control_data.read_control(cluster)
    if control is None or not control.was_primary or [span.timeline for span in spans] != [control.timeline]:
        return None
    fields = control_data.read_control_fields(cluster)
    page_size, segment_size = int(fields["Database block size"]), int(fields["Bytes per WAL segment"])
    pages_per_file = int(fields["Blocks per segment of large relation"])
    # The crash recovery of the copy needs the pages since the last checkpoint too.
    start = min(spans[0].start, control_data.parse_lsn(fields["Latest checkpoint's REDO location"]))
    changed: defaultdict[tuple[str, str, int], set[int]] = defaultdict(set)

    def collect(records: Iterator[str]) -> int:
        """Note the changed pages, and count the records that copy or move files without naming pages."""
        count = 0
        for record in records:
            count += record.startswith(("rmgr: Database", "rmgr: Tablespace")) or "wal_level=minimal" in record
            references = _BLOCK_REFERENCE.findall(record)
            count += record.count("blkref") - len(references)  # A later version may print them differently.
            for database, relation, fork, block in references:
                if fork in ("", "main"):
                    changed[database, relation, int(block) // pages_per_file].add(int(block) % pages_per_file)
        return count

    if divergence.count_in_span(cluster, control, WalSpan(control.timeline, start), segment_size, collect) != 0:
        return None
    wal, segments = (cluster.data / "pg_wal").resolve(), divergence.list_segments(cluster, segment_size)
    old_wal = frozenset(wal / segment.name for segment in segments if segment.end <= start)
    size = data_copy_for_admin_inspection.required_space(cluster) - sum(map(disk_usage, old_wal))
    pages: dict[Path, frozenset[int]] = {}
    for table_size, files in sorted(_list_logged_user_relations(cluster), reverse=True):
        if table_size < MIN_TABLE_BYTES or has_space(parent, size if not pages else 2 * size):
            break
        if _is_plain_table(files, page_size):
            for file in files:
                pages[file] = frozenset(changed[file.parent.name, file.stem, int(file.suffix[1:] or 0)])
                size -= max(0, disk_usage(file) - (len(pages[file]) + 1) * page_size)
    return PartialCopy(cluster, size, page_size, pages, old_wal)


def _list_logged_user_relations(cluster: PostgresCluster) -> Iterator[tuple[int, list[Path]]]:
    """Yield the size and the files of the main fork of each relation whose changes are all in the WAL."""
    directories = (*cluster.data.glob("base/[0-9]*"), *cluster.data.glob("pg_tblspc/*/*/[0-9]*"))
    for database in (path.resolve() for path in directories if is_directory(path)):
        # After VACUUM FULL, the catalogs without which no session starts have numbers like those of the user's tables.
        catalogs = set(memoryview(read_or_empty(database / "pg_filenode.map")).cast("I"))
        names, relations = set(os.listdir(database)), defaultdict[str, list[Path]](list)
        for match in filter(None, map(_RELATION_FILE.fullmatch, sorted(names))):
            if int(match[1]) >= FIRST_USER_OID and int(match[1]) not in catalogs and f"{match[1]}_init" not in names:
                relations[match[1]].append(database / match[0])
        yield from ((sum(map(disk_usage, files)), files) for files in relations.values())


def _is_plain_table(files: Sequence[Path], page_size: int) -> bool:
    """Return whether the first row of a relation proves that it is neither an index nor a TOAST table."""
    for file in files:
        with file.open("rb") as reader:
            while len(page := reader.read(page_size)) == page_size:
                lower, special = _PAGE_HEADER.unpack_from(page)
                if special not in (0, page_size) or lower % 4:
                    return False
                for pointer in memoryview(page[_PAGE_HEADER.size : lower]).cast("I"):
                    if pointer >> 15 & 3 == _LINE_POINTER_NORMAL:
                        return not _may_be_toast_chunk(page[pointer & 0x7FFF :][: pointer >> 17])
    return False


def _may_be_toast_chunk(row: bytes) -> bool:
    """Return whether a row has the layout (oid, chunk number, bytea)."""
    if len(row) < _TUPLE_HEADER.size or sys.byteorder != "little":
        return True
    attributes, flags, start = _TUPLE_HEADER.unpack_from(row)
    if attributes & _ATTRIBUTE_COUNT_MASK != 3 or flags & _HAS_NULL or not flags & _HAS_VARIABLE_WIDTH:
        return False
    if int.from_bytes(row[start + 4 : start + 8], "little") >= _MAX_TOAST_CHUNKS:
        return False
    value = row[start + 8 :]
    header = int.from_bytes(value[:4], "little")
    return len(value) == ((header & 0xFF) >> 1 if header & 1 else header >> 2)


def _copy_ownership(source: Path, target: Path) -> None:
    status = source.stat()
    os.chown(target, status.st_uid, status.st_gid)
    shutil.copystat(source, target)
