"""Read the WAL of this node's replica, whose most recent commits are not in the archive yet.

The server may be running, stopped or damaged. Every function blocks on the disk.
"""

import hashlib
import re
import shutil
import struct
from collections.abc import Mapping, Set
from contextlib import suppress
from pathlib import Path

from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.divergence import history_spans
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.restore.wal_inventory import segment_start
from hasys.util import name_service
from hasys.util.files import read_regular

_SEGMENT_HEADER = struct.Struct("=8xQ8xQI")
"""The page address, the system identifier and the segment size in ``XLogLongPageHeaderData``."""
_SEGMENT = re.compile(r"[0-9A-F]{24}")


def read_histories(cluster: PostgresCluster, system_id: str) -> dict[int, str]:
    """Return the text of the replica's timeline history files, if its WAL belongs to the cluster ``system_id``."""
    if not any(_read_segment_size(file, system_id) for file in _list_segments(cluster)):
        return {}
    texts = {t: read_regular(file).decode(errors="replace") for t, file in control_data.history_files(cluster).items()}
    return {timeline: text for timeline, text in texts.items() if control_data.PLACEHOLDER_REASON not in text}


def copy_unarchived_segments(
    cluster: PostgresCluster, system_id: str, timeline: int, forks: Mapping[int, int], archived: Set[str], target: Path
) -> str:
    """Replace the files in ``target`` with the replica's unarchived segments from the history of ``timeline``.

    Return the name of the replica's last segment in that history, or "" if it has none. All copies but the last are
    complete. A running server may recycle a segment meanwhile, but only one that it has archived.
    """
    for file in target.iterdir():
        file.unlink()
    ends = {span.timeline: span.end for span in history_spans(forks, timeline)}
    segments = []
    for file in _list_segments(cluster):  # All are listed before the first is copied, because the server keeps writing.
        own, size = int(file.name[:8], 16), _read_segment_size(file, system_id)
        if size and own in ends and ((end := ends[own]) is None or segment_start(file.name, size) + size <= end):
            segments.append(file)
    for file in segments:
        if file.name not in archived:
            with suppress(FileNotFoundError):
                name_service.set_owner(shutil.copyfile(file, target / file.name), cluster.user)
    return segments[-1].name if segments else ""


def find_foreign_segments(cluster: PostgresCluster, timeline: int, archived: Mapping[str, str]) -> set[str]:
    """Return the archived segments that another server has written under the number of this replica's ``timeline``.

    ``archived`` has the checksums. The proof is a segment that waits for the archiver and differs from the archive's.
    """
    prefix = f"{timeline:08X}"
    waiting = {status.stem for status in cluster.data.glob(f"pg_wal/archive_status/{prefix}*.ready")}
    for name in sorted(waiting & archived.keys()):
        with suppress(FileNotFoundError), (cluster.data / "pg_wal" / name).open("rb") as file:
            if hashlib.sha1(file.read(), usedforsecurity=False).hexdigest() != archived[name]:
                return {later for later in archived if later.startswith(prefix) and later >= name}
    return set()


def _list_segments(cluster: PostgresCluster) -> list[Path]:
    return sorted(file for file in cluster.data.glob("pg_wal/*") if _SEGMENT.fullmatch(file.name))


def _read_segment_size(file: Path, system_id: str) -> int:
    """Return the size of a segment, or 0 if it is only preallocated or belongs to another cluster."""
    try:
        with file.open("rb") as reader:
            address, system, size = _SEGMENT_HEADER.unpack(reader.read(_SEGMENT_HEADER.size))
    except FileNotFoundError, struct.error:
        return 0
    return int(size) if size and str(system) == system_id and address == segment_start(file.name, size) else 0
