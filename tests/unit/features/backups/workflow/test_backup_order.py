"""Test the order in which ``hasys data backup`` backs up a database and the files."""

from unittest.mock import AsyncMock, Mock

import pytest

from hasys.features.backups.workflow.data import backup
from hasys.features.backups.workflow.data.group_data import GroupData
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from tests.support.cli import virtual_time


@pytest.mark.parametrize(("is_first", "order"), [(True, "database\nsnapshot"), (False, "snapshot\n.*database")])
def test_first_snapshot_follows_the_database_and_each_part_is_tried(
    monkeypatch: pytest.MonkeyPatch, is_first: bool, order: str
) -> None:
    group = pb.Group(metadata={"name": "db"}, spec={"backup": {"repository": "/backup"}})
    data = GroupData(group, [pb.PostgreSQL(spec={"backup": {"stanza": "db"}})], {}, ())
    monkeypatch.setattr(backup, "_back_up_database", AsyncMock(side_effect=Refused("database")))
    monkeypatch.setattr(backup, "_take_snapshot", AsyncMock(side_effect=Refused("snapshot")))
    with pytest.raises(Refused, match=f"{order}$"):
        virtual_time.run(backup.back_up(Mock(), data, print, print, is_first=is_first))
