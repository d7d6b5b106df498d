"""Remove the WAL that a stopped recovery has fetched but not replayed.

The data directory then looks like that of a standby whose primary failed at the recovery target. It can be promoted, or
follow a primary, like any other replica.
"""

import os
from collections.abc import Mapping

from hasys.resources.postgresql import control_data, divergence
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.restore.wal_inventory import history_name, segment_name
from hasys.util.files import is_regular_file, path_exists


def truncate_wal(cluster: PostgresCluster, end: int, tip: int, forks: Mapping[int, int], segment_size: int) -> int:
    """Make the WAL end at position ``end``, and return the timeline on which it then ends. The call blocks.

    The recovery has followed the timeline ``tip``, whose history is ``forks``.
    """
    wal = cluster.data / "pg_wal"
    timeline = min((ancestor for ancestor, fork in forks.items() if end <= fork), default=tip)
    last = segment_name(timeline, end, segment_size)
    for segment in divergence.list_segments(cluster, segment_size):  # The file of the newest timeline comes last.
        if segment.start >= end:
            (wal / segment.name).unlink()
        elif segment.end > end and segment.timeline > timeline:
            (wal / segment.name).replace(wal / last)
    if end % segment_size:
        with (wal / last).open("r+b") as file:
            file.seek(end % segment_size)
            file.write(bytes(segment_size - end % segment_size))
    for later, history in control_data.history_files(cluster).items():
        if later > timeline:
            history.unlink()
    if timeline > 1 and not path_exists(wal / history_name(timeline)):
        lines = [
            f"{t}\t{control_data.format_lsn(fork)}\tunknown\n" for t, fork in sorted(forks.items()) if t < timeline
        ]
        write_file(wal / history_name(timeline), "".join(lines), cluster.user, durable=False)
    _mark_all_archived(cluster)
    return timeline


def _mark_all_archived(cluster: PostgresCluster) -> None:
    """Keep the archiver away from these files. The archive may have a longer segment under the name of the last one."""
    wal = cluster.data / "pg_wal"
    for status in wal.glob("archive_status/*"):
        status.unlink()
    for name in os.listdir(wal):
        if name.startswith("RECOVERY"):
            (wal / name).unlink()
        elif is_regular_file(wal / name):
            write_file(wal / "archive_status" / f"{name}.done", "", cluster.user, durable=False)
