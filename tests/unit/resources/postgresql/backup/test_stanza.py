"""Test when hasys creates or upgrades a stanza, and which archive commands it may replace."""

import json
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest

from hasys.model.errors import Refused
from hasys.resources.postgresql.backup import setup_checks
from hasys.resources.postgresql.backup.archive_settings import can_replace_archive_command
from hasys.resources.postgresql.backup.pgbackrest import PgBackRest, PgBackRestFailed
from hasys.resources.postgresql.backup.repository import Archive, list_archived_files, parse_info
from hasys.resources.postgresql.backup.stanza import ForeignStanza, ensure_stanza
from hasys.v1 import objects_pb2 as pb

SPEC = pb.PostgreSQLBackup(stanza="main")


class FakePgBackRest:
    """Answers ``info`` for a stanza of the given version and system identifier, and records the other commands."""

    spec, cluster = SPEC, SimpleNamespace(version=17)

    def __init__(self, *databases: tuple[str, int], listings: dict[str, str] | None = None) -> None:
        self.databases, self.listings = databases, listings or {}
        self.commands: list[str] = []

    async def run(self, command: str, *arguments: str) -> str:
        if command == "info":
            rows = [
                {"id": i, "repo-key": 1, "version": v, "system-id": s} for i, (v, s) in enumerate(self.databases, 1)
            ]
            return json.dumps([{"db": rows}])
        self.commands.append(command)
        return self.listings.get(arguments[-1], "")


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("databases", "known", "commands"),
    [
        ((), (), ["stanza-create"]),
        ((("15", 1), ("17", 2)), (), []),
        ((("15", 1),), ("1",), ["stanza-upgrade"]),
        ((("17", 2), ("18", 3)), ("3",), ["stanza-upgrade"]),
    ],
)
async def test_a_stanza_is_created_once_and_follows_upgrades_and_rollbacks(
    databases: Any, known: tuple[str, ...], commands: list[str]
) -> None:
    tool = FakePgBackRest(*databases)
    await ensure_stanza(cast(PgBackRest, tool), "2", known)
    assert tool.commands == commands


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("databases", "known", "error"),
    [((), ("2",), Refused), ((("15", 1),), (), ForeignStanza), ((("17", 1),), ("1",), ForeignStanza)],
)
async def test_a_stanza_that_vanished_or_belongs_to_another_database_is_left_alone(
    databases: Any, known: tuple[str, ...], error: type[Exception]
) -> None:
    tool = FakePgBackRest(*databases)
    with pytest.raises(error):
        await ensure_stanza(cast(PgBackRest, tool), "2", known)
    assert tool.commands == []


def test_an_unreadable_repository_is_not_mistaken_for_an_empty_one() -> None:
    with pytest.raises(PgBackRestFailed, match="Permission denied"):
        parse_info(json.dumps([{"db": [], "repo": [{"status": {"code": 99, "message": "Permission denied"}}]}]))


@pytest.mark.anyio
async def test_a_file_that_is_still_being_written_does_not_count_as_archived() -> None:
    first, second, checksum = "000000020000000000000001", "000000020000000000000002", "a" * 40
    tool = FakePgBackRest(
        listings={
            "archive/main/17-1": "00000002.history\n00000003.history.pgbackrest.tmp\n0000000200000000\n",
            "archive/main/17-1/0000000200000000": f"{first}-{checksum}.zst\n{second}-{checksum}.zst.pgbackrest.tmp\n",
        }
    )
    found = await list_archived_files(cast(PgBackRest, tool), Archive(1, "17-1", "2", 17), [first, second])
    assert found == {"00000002.history", first}


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("", True),
        ("cd .", True),
        ("/usr/bin/pgbackrest --stanza=main archive-push '%p'", True),
        ("pgbackrest --stanza=other archive-push %p", False),
        ("pgbackrest --stanza=main --config=/etc/other.conf archive-push %p", False),
        ("pgbackrest --stanza=main archive-push %p && cp %p /second/%f", False),
        ("wal-g wal-push %p", False),
        ("echo '", False),
    ],
)
def test_only_an_equivalent_archive_command_is_replaced_without_asking(command: str, expected: bool) -> None:
    assert can_replace_archive_command(command, SPEC) is expected


@pytest.mark.anyio
async def test_a_pgbackrest_that_is_older_than_postgresql_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(setup_checks, "run_as_server_user", AsyncMock(return_value="pgBackRest 2.46\n"))
    for version in (13, 16):
        await setup_checks.check_supported(cast(Any, None), version)
    with pytest.raises(Refused, match=r"needs pgBackRest 2\.53"):
        await setup_checks.check_supported(cast(Any, None), 17)


@pytest.mark.anyio
async def test_postgresql_17_needs_a_patch_release_of_pgbackrest(monkeypatch: pytest.MonkeyPatch) -> None:
    versions = ["pgBackRest 2.53.1", "pgBackRest 2.54.0", "pgBackRest 2.53"]
    monkeypatch.setattr(setup_checks, "run_as_server_user", AsyncMock(side_effect=versions))
    for _ in versions[:-1]:
        await setup_checks.check_supported(cast(Any, None), 17)
    with pytest.raises(Refused, match=r"needs pgBackRest 2\.53\.1"):
        await setup_checks.check_supported(cast(Any, None), 17)


def test_the_archive_command_quotes_the_repository_for_postgresql_and_the_shell() -> None:
    spec = pb.PostgreSQLBackup(stanza="main", repository="/mnt/100%full 백업")
    command = PgBackRest(cast(Any, SimpleNamespace(data="/data")), spec).archive_command()
    assert command.endswith("'--repo1-path=/mnt/100%%full 백업' --pg1-path=/data archive-push %p")
