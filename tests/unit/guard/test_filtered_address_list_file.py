"""Test that the filtered addresses are saved, so that they are filtered again right after a reboot."""

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import pytest

from hasys.guard.fence_plan_entries import Address
from hasys.guard.filtered_address_list_file import AddressSaver, load

ADDRESSES = frozenset({Address("eth0", "10.0.0.9"), Address("eth1", "fd00::9")})


class SyncWriter:
    """A file writer that writes immediately, or fails with ``error`` if that is set."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.error: OSError | None = None
        self.written = 0

    def submit(self, request: Mapping[str, Any], on_done: Callable[[OSError | None], None]) -> None:
        if self.error is None:
            self.path.write_text(json.dumps(request))
            self.written += 1
        on_done(self.error)


def test_addresses_round_trip_and_are_written_only_when_changed(tmp_path: Path) -> None:
    writer = SyncWriter(tmp_path / "gated")
    saver = AddressSaver(writer, load(writer.path))
    for addresses in (ADDRESSES, ADDRESSES, frozenset[Address](), ADDRESSES):
        saver.save(addresses)
        assert load(writer.path) == addresses
    assert writer.written == 3


def test_failed_write_is_retried(tmp_path: Path) -> None:
    writer = SyncWriter(tmp_path / "gated")
    saver, writer.error = AddressSaver(writer, frozenset()), OSError(28, "No space left on device")
    saver.save(ADDRESSES)
    writer.error = None
    saver.save(ADDRESSES)
    assert load(writer.path) == ADDRESSES


@pytest.mark.parametrize("content", ["", "[]", '{"10.0.0.9": 7}', '{"x": "eth0"}', "\0"])
def test_unreadable_file_yields_no_addresses(tmp_path: Path, content: str) -> None:
    (tmp_path / "gated").write_text(content)
    assert load(tmp_path / "gated") == frozenset()
