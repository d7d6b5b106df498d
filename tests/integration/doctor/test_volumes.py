"""Test the check of the fence-peer handlers of DRBD volumes."""

from unittest.mock import Mock

import pytest

from hasys.linux.drbd import VolumeDown
from hasys.node.doctor.host_checks import GOOD, WARN
from hasys.node.doctor.volumes import check_handlers
from hasys.node.volumes import host_drbd_inspection
from hasys.v1 import objects_pb2 as pb


@pytest.mark.parametrize(
    ("nodes", "error", "has_handler", "states"),
    [
        ("n1 n2", None, True, [GOOD]),
        ("n1 n2", None, False, [WARN]),
        ("n1 n2", None, None, []),
        ("n1 n2", VolumeDown("down"), False, []),
        ("n2 n3", None, False, []),
        ("n1 n2 n3", None, False, []),
    ],
)
def test_missing_handler_is_reported_where_it_would_help(
    monkeypatch: pytest.MonkeyPatch, nodes: str, error: Exception | None, has_handler: bool | None, states: list[str]
) -> None:
    monkeypatch.setattr(host_drbd_inspection, "read_status", Mock(side_effect=error))
    monkeypatch.setattr(host_drbd_inspection, "waits_for_hold", Mock(return_value=has_handler))
    objects = [
        pb.Object(group={"metadata": {"name": "db"}, "spec": {"nodes": [{"name": name} for name in nodes.split()]}}),
        pb.Object(replicated_volume={"metadata": {"name": "data", "group": "db"}}),
    ]
    assert [finding.state for finding in check_handlers(objects, "n1")] == states
