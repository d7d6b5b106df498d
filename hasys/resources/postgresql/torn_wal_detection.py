"""Detect an incomplete record at the end of a replica's WAL.

A primary sends whole pages and can die at any time, so the last record may be cut off. Replay never gets past such a
record, and nothing in it was acknowledged. A complete record that is not replayed is different: it is corrupt, and
acknowledged commits may follow it.

The layout comes from src/include/access/xlog_internal.h and xlogrecord.h in PostgreSQL, and is unchanged since 9.3.
"""

import sys
from dataclasses import dataclass

from hasys.resources.postgresql.sql_session import Session

_PAGE_HEADER_BYTES, _SEGMENT_HEADER_BYTES = 24, 40
_LENGTH_BYTES = 4
"""The size of the total-length field with which every record begins. The field never spans two pages."""
_SIZES_QUERY = "select wal_block_size as page, bytes_per_wal_segment as segment from pg_control_init()"
_READ_WAL_QUERY = """
select pg_read_binary_file('pg_wal/' || name, $3, $4) from pg_ls_waldir()
where length(name) = 24 and right(name, 16) = $1 and left(name, 8) collate "C" <= $2
order by name collate "C" desc limit 1
"""


@dataclass(frozen=True, slots=True)
class WalLayout:
    """The sizes of a WAL page and a WAL segment, in bytes."""

    page: int
    segment: int

    def next_record_start(self, after: int) -> int:
        """Return the start of the record that follows one ending at ``after``."""
        return after + self._header_size(after)

    def payload_bytes(self, begin: int, end: int) -> int:
        """Return the number of record bytes between two positions, excluding page headers."""
        first = begin - begin % self.page + self.page
        return end - begin - sum(min(self._header_size(page), end - page) for page in range(first, end, self.page))

    def segment_suffix(self, position: int) -> str:
        """Return the name of the segment that contains ``position``, without the timeline."""
        return f"{position >> 32:08X}{position % 2**32 // self.segment:08X}"

    def _header_size(self, position: int) -> int:
        return 0 if position % self.page else _PAGE_HEADER_BYTES if position % self.segment else _SEGMENT_HEADER_BYTES


async def is_torn(session: Session, replayed: int, received: int, timeline: int) -> bool:
    """Return whether all WAL between the two positions is part of one incomplete record.

    Segments of timelines after ``timeline`` are ignored. Raise ``QueryFailed`` on failure.
    """
    layout = WalLayout(*(await session.query(_SIZES_QUERY))[0])
    begin = layout.next_record_start(replayed)
    if received < begin + _LENGTH_BYTES:
        return True
    rows = await session.query(
        _READ_WAL_QUERY,
        layout.segment_suffix(begin),
        f"{timeline or 2**32 - 1:08X}",
        begin % layout.segment,
        _LENGTH_BYTES,
    )
    return bool(rows) and int.from_bytes(rows[0][0], sys.byteorder) > layout.payload_bytes(begin, received)
