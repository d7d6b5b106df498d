"""Test that the journal's reader accepts a torn record, and no other damage."""

import mmap

import pytest

from tests.support.lab.journal import RECORD_BYTES, describe_gap, parse

WHOLE_RECORDS = mmap.PAGESIZE // RECORD_BYTES


def records(numbers):
    return b"".join((b"%d\n" % number).rjust(RECORD_BYTES) for number in numbers)


def test_record_after_a_tear_at_a_page_boundary_counts_and_the_torn_one_does_not():
    content = records(range(WHOLE_RECORDS + 1))[: mmap.PAGESIZE] + records([9000])
    assert parse(content) == ({*range(WHOLE_RECORDS), 9000}, [mmap.PAGESIZE])


@pytest.mark.parametrize(
    "damaged",
    [records([1, 2])[:-5], records([1, 2])[5:], records(range(WHOLE_RECORDS)).ljust(mmap.PAGESIZE, b"\0")],
    ids=["cut inside a page", "short record", "zeros"],
)
def test_other_damage_is_an_error(damaged):
    with pytest.raises(ValueError, match="damaged"):
        parse(damaged + records([9000]))


def test_gap_is_shown_with_the_records_around_it() -> None:
    shown = describe_gap(records((5, 6, 7, 9, 10, 11, 12)), 8)
    assert shown == f"from offset {RECORD_BYTES}: {records((6, 7, 9, 10, 11))!r}"
