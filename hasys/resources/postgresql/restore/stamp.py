"""What a replica's files say about a restore together with directories. The functions block and raise ``OSError``.

A replica that had anything which the restore undid is rewound or cloned, and both copy the stamp with the data.
"""

import json
from pathlib import Path

from hasys.config.state import records
from hasys.model.data_restore import DatabaseStamp
from hasys.resources.postgresql.atomic_file_io import write_record
from hasys.resources.postgresql.divergence import list_segments
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.util import dataclass_json

STAMP_NAME = "hasys_restored"


def read_stamp(data: Path) -> DatabaseStamp:
    try:
        return records.read(data / STAMP_NAME, dataclass_json.parser(DatabaseStamp)) or DatabaseStamp()
    except records.Damaged:
        return DatabaseStamp()


def write_stamp(data: Path, stamp: DatabaseStamp, user: str) -> None:
    write_record(data / STAMP_NAME, json.loads(dataclass_json.encode(stamp)), user)


def read_wal_timeline(cluster: PostgresCluster) -> int:
    """Return the highest timeline with WAL, or 0. A standby also fetches the history of one that it cannot follow."""
    return max((segment.timeline for segment in list_segments(cluster, segment_size=1)), default=0)
