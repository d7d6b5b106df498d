"""Test what the doctor says about a bucket whose key may delete only some objects."""

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from hasys.features.backups import checks
from hasys.node.doctor.host_checks import GOOD, WARN
from hasys.util import backup_secrets
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message

LOCATION = "s3:storage.example/backups"


@pytest.mark.parametrize(
    ("has_database", "database_status", "state", "code"),
    [
        (True, 204, WARN, "database_backups_deletable"),
        (True, 500, WARN, "backups_unknown"),
        (True, 403, GOOD, "backups_append_only"),
        (False, 204, GOOD, "backups_append_only"),
    ],
)
def test_backups_of_the_database_are_probed_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_database: bool, database_status: int, state: str, code: str
) -> None:
    statuses = {"config": 200, "snapshots": 403, "pgbackrest": database_status}
    bucket = Mock(request=lambda _, key: Mock(status=statuses[key.partition("/")[0]]))
    monkeypatch.setattr(checks, "S3Connection", lambda *_: bucket)
    monkeypatch.setattr(checks.Repository, "read_id", AsyncMock())
    monkeypatch.setattr(backup_secrets, "read_set", lambda *_: {"repository": LOCATION})
    monkeypatch.setattr(backup_secrets, "database_config", lambda _, group: str(tmp_path / group))
    if has_database:
        (tmp_path / "shop").touch()
    spec = pb.GroupBackup(repository=LOCATION, secrets="set", append_only=True)
    finding = checks.check_repository(tmp_path / "node.yaml", "shop", spec)
    assert has_message(finding.detail, f"doctor.{code}")
    assert finding.state == state
