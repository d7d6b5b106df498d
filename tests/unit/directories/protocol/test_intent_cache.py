"""Test that the cost of logging a range does not grow with its length."""

import pytest

from hasys.directories.protocol import intent_cache
from hasys.directories.protocol.intent_cache import IntentCache
from hasys.directories.protocol.resync_queue import ALL_EXTENTS
from hasys.directories.protocol.storage_interfaces import TouchedRange

FILE_ID = b"f" * 16


def _extents(first: int, count: int) -> tuple[TouchedRange]:
    return (TouchedRange(FILE_ID, first * intent_cache.EXTENT_BYTES, count * intent_cache.EXTENT_BYTES),)


def test_long_range_is_not_indexed_by_extent() -> None:
    cache, touched = IntentCache(FILE_ID), _extents(3, 250_000)
    assert cache.required_durable_append_number(touched) == -1
    assert cache.add_unlogged_intents(touched, 7) == [(FILE_ID, 3, 250_000)]
    assert cache.required_durable_append_number(touched) == 7
    assert len(cache.extents[FILE_ID]) == 1
    assert cache.add_unlogged_intents(touched, 8) == []


@pytest.mark.parametrize(("first", "count"), [(2, 250_000), (3, 250_001), (250_003, 1)])
def test_long_range_covers_nothing_beside_it(first: int, count: int) -> None:
    cache = IntentCache(FILE_ID)
    cache.add_unlogged_intents(_extents(3, 250_000), 1)
    assert cache.required_durable_append_number(_extents(first, count)) == -1
    assert cache.add_unlogged_intents(_extents(first, count), 2) == [(FILE_ID, first, count)]
    assert cache.required_durable_append_number(_extents(first, count)) == 2


@pytest.mark.parametrize("total", [ALL_EXTENTS, ALL_EXTENTS + 1, 2 * ALL_EXTENTS])
def test_no_length_is_taken_for_a_marker(total: int) -> None:
    end = 0
    for _, first, count in IntentCache(FILE_ID).add_unlogged_intents(_extents(0, total), 1):
        assert first == end
        assert count < ALL_EXTENTS
        end += count
    assert end == total
