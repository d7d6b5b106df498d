"""Test that a replay of binary logs reports what it cannot reproduce exactly."""

import io
import struct
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.features.backups.mariadb import recovery
from hasys.features.backups.mariadb.log_chain import LogChain, LogDirectory
from hasys.features.backups.mariadb.log_file import MAGIC, EventType, LogName
from tests.support.messages import has_message

NAME = LogName("mariadb-bin", 1)


def write_log(directory: Path, time: int, *statements: str) -> LogDirectory:
    events = [(EventType.FORMAT, bytes(60)), (EventType.GTID_LIST, bytes(4))]
    for number, text in enumerate(statements, 1):
        events += (EventType.GTID, struct.pack("<QIB", number, 0, 1)), (EventType.QUERY, bytes(14) + text.encode())
    data = b"".join(struct.pack("<IBIIIH", 10, kind, 1, 19 + len(body), 0, 1) + body for kind, body in events)
    directory.mkdir()
    (directory / str(NAME)).write_bytes(MAGIC + data)
    return LogDirectory(directory, time)


@pytest.mark.parametrize(
    ("statement", "is_noted"),
    [
        ("ALTER USER CURRENT_USER() IDENTIFIED BY 'x'", True),
        ("/* tool */ alter\nuser current_user account lock", True),
        ("REVOKE ALL ON d.* FROM CURRENT_USER", True),
        ("ALTER USER clerk IDENTIFIED BY 'x'", False),
        ("CREATE VIEW v AS SELECT 'grant', CURRENT_USER()", False),
    ],
)
def test_change_to_the_current_user_is_noted(tmp_path: Path, statement: str, is_noted: bool) -> None:
    chain = LogChain(write_log(tmp_path / "base", 10), NAME, 20, io.BytesIO(), is_durable=True)
    chain.follow([write_log(tmp_path / "later", 100, statement, "CREATE DATABASE d")])
    notes = "\n".join(recovery._Replay.describe(Mock(_chain=chain, _target=20, _instance=Mock(data="/db"))))
    assert has_message(notes, "mariadb_replay.current_user") == is_noted
