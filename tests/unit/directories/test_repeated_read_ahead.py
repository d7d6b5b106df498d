"""Test that the second phase of a resync needs no thread for the entries that the first has just read."""

from unittest.mock import Mock

import pytest

from hasys.directories.storage import background_reads


@pytest.mark.parametrize(
    ("seconds", "name", "with_data", "reads"),
    [(1, b"a", False, 1), (60, b"a", False, 2), (1, b"b", False, 2), (1, b"a", True, 2)],
)
def test_only_an_equal_and_recent_read_is_skipped(
    monkeypatch: pytest.MonkeyPatch, seconds: int, name: bytes, with_data: bool, reads: int
) -> None:
    clock, prefetch, on_done = Mock(return_value=0), Mock(side_effect=lambda *arguments: arguments[-1](True)), Mock()
    monkeypatch.setattr(background_reads, "time", Mock(monotonic=clock))
    monkeypatch.setattr(background_reads, "prefetch", prefetch)
    reader = background_reads.BackgroundReads(Mock(ids={b"directory": Mock()}), Mock())
    reader.load_entries(b"directory", [b"a"], False, on_done)
    clock.return_value = seconds
    reader.load_entries(b"directory", [name], with_data, on_done)
    assert (prefetch.call_count, on_done.call_count) == (reads, 2)
