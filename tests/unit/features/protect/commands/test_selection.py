"""The advice of ``hasys protect`` about a service that is not running."""

from unittest.mock import Mock

import pytest

from hasys.features.protect.commands import selection
from hasys.features.protect.workflow.protect import Claims
from hasys.model.errors import Refused
from hasys.model.unit_status import UnitStatus
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.tracking import track_command
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import pattern


@pytest.mark.parametrize(
    ("command", "remedy", "expected"),
    [
        ("hasys protect", "hasys unprotect db", pattern("protect.stopped_by_command", command="hasys unprotect db")),
        ("hasys unprotect", "hasys unprotect db", pattern("protect.stopped_by_command", command="hasys unprotect db")),
        ("hasys data restore", "hasys start db", pattern("protect.unit_not_running")),
    ],
)
def test_no_start_is_advised_for_a_service_whose_disk_may_be_unmounted(
    store: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, command: str, remedy: str, expected: str
) -> None:
    async def interrupt() -> None:
        async with track_command(store.client, "db", command, remedy, expiry=pb.UnfinishedCommand.Never):
            raise ConnectionError

    with pytest.raises(ConnectionError):
        store.complete(interrupt())
    stopped = UnitStatus({"Id": "notes.service", "ActiveState": "inactive"})
    monkeypatch.setattr(selection, "run_with_client", lambda task: store.complete(task(store.client)))
    monkeypatch.setattr(selection.offers, "resolve", lambda _: [])
    monkeypatch.setattr(selection.inspection, "resolve_unit", lambda _: stopped)
    monkeypatch.setattr(selection, "find_postgresql_directory", lambda _: "")
    with pytest.raises(Refused, match=expected):
        selection.find_units(["notes"], "notes", (), Claims({}, {}), Mock(), force=False)
