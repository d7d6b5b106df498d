"""Tests for record positions in the WAL.

tests/integration/postgresql/kernel/test_promotion.py covers this with real servers.
"""

from hasys.resources.postgresql.torn_wal_detection import WalLayout

PAGE, SEGMENT = 8192, 16 << 20
LAYOUT = WalLayout(PAGE, SEGMENT)


def test_record_starts_after_page_or_segment_header() -> None:
    assert [LAYOUT.next_record_start(end) - end for end in (SEGMENT + 64, SEGMENT + PAGE, SEGMENT)] == [0, 24, 40]


def test_payload_bytes_exclude_headers() -> None:
    assert LAYOUT.payload_bytes(100, PAGE) == PAGE - 100
    assert LAYOUT.payload_bytes(100, PAGE + 24) == PAGE - 100
    assert LAYOUT.payload_bytes(SEGMENT - 8, SEGMENT + 2 * PAGE) == 8 + 2 * PAGE - 40 - 24


def test_segment_suffix_matches_postgresql_naming() -> None:
    assert LAYOUT.segment_suffix(0x1A_FF00_0028) == "0000001A000000FF"
    assert WalLayout(PAGE, 1 << 20).segment_suffix(0x1A_FF00_0028) == "0000001A00000FF0"
