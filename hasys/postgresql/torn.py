"""The end of a copy's log may be half of a record: a primary sends whole pages, and dies when it likes.

Replay never gets beyond it, and nothing in it was confirmed. A record that is all there and is not replayed is another
matter: it is damaged, and confirmed commits may stand behind it. The layout is that of PostgreSQL's
src/include/access/xlog_internal.h and xlogrecord.h, the same since 9.3.
"""

from __future__ import annotations

import sys
from dataclasses import dataclass

from hasys.postgresql.sql import Session

_PAGE_HEADER_BYTES, _SEGMENT_HEADER_BYTES = 24, 40
_LENGTH_BYTES = 4
"""Bytes with which each record begins: its whole length. They never stand on two pages."""
_SIZES_QUERY = "select wal_block_size as page, bytes_per_wal_segment as segment from pg_control_init()"
_READ_WAL_QUERY = """
select pg_read_binary_file('pg_wal/' || name, $3, $4) from pg_ls_waldir()
where length(name) = 24 and right(name, 16) = $1 and left(name, 8) collate "C" <= $2
order by name collate "C" desc limit 1
"""


@dataclass(frozen=True, slots=True)
class WalLayout:
    """Bytes of a page of the log, and of one of its files."""

    page: int
    segment: int

    def next_record_start(self, after: int) -> int:
        """Of the record after the one that ends there."""
        return after + self._header_size(after)

    def payload_bytes(self, begin: int, end: int) -> int:
        """Bytes of records between two positions: pages begin with a header."""
        first = begin - begin % self.page + self.page
        return end - begin - sum(min(self._header_size(page), end - page) for page in range(first, end, self.page))

    def segment_suffix(self, position: int) -> str:
        """The name of its file, after the line."""
        return f"{position >> 32:08X}{position % 2**32 // self.segment:08X}"

    def _header_size(self, position: int) -> int:
        return 0 if position % self.page else _PAGE_HEADER_BYTES if position % self.segment else _SEGMENT_HEADER_BYTES


async def is_torn(session: Session, replayed: int, received: int, timeline: int) -> bool:
    """Is all between the two positions a part of one record? ``timeline``: no later one counts. Raises ``Unanswered``."""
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
