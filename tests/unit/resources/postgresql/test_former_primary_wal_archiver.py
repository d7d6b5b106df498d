"""Tests for which WAL segments a former primary archives before it follows the new primary."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from hasys.resources.postgresql import control_data, former_primary_wal_archiver
from hasys.resources.postgresql.remote_primary_queries import UpstreamState

SEGMENT = 1 << 20


@pytest.mark.parametrize(("written", "expected"), [((5,), []), ((5, 6), [5]), ((5, 6, 7), [5, 6])])
def test_only_complete_segments_are_archived(tmp_path, monkeypatch, written, expected):
    """This node's WAL ends before the fork, as after a restore of its virtual machine. Later segments are recycled."""
    (tmp_path / "pg_wal/archive_status").mkdir(parents=True)
    names = {number: f"{1:08X}{0:08X}{number:08X}" for number in (5, 6, 7)}
    for number, name in names.items():
        address = (number if number in written else 2) * SEGMENT
        (tmp_path / "pg_wal" / name).write_bytes(bytes(8) + address.to_bytes(8, "little"))
    monkeypatch.setattr(
        control_data,
        "read_control",
        lambda _: control_data.ControlData("system", "in production", 1, 5 * SEGMENT + 40, 0, 0),
    )
    monkeypatch.setattr(
        control_data, "read_marker", lambda _: control_data.ReplicaMarker(control_data.ReplicaMarkerKind.PRIMARY, 1)
    )
    upstream = replace(UpstreamState(15, "system", 2, 2, "", 0, {1: 9 * SEGMENT + 40}), segment_size=SEGMENT)
    assert former_primary_wal_archiver.pending_files(SimpleNamespace(data=tmp_path), upstream) == [
        names[number] for number in expected
    ]
