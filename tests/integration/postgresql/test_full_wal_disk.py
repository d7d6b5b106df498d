"""Test which WAL of a crashed server is archived and removed when its disk is full."""

from collections.abc import Iterator

import pytest
from anyio import to_thread

from hasys.resources.postgresql import full_wal_disk
from hasys.resources.postgresql.divergence import list_segments
from hasys.resources.postgresql.full_wal_disk import free_wal_space
from tests.integration.postgresql.single_server import MARKS, SingleServer, run_as_postgres, single_server
from tests.support.messages import has_message

pytestmark = MARKS
THREE_SEGMENTS = ("insert into r values (1)", "select pg_switch_wal()") * 3


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[SingleServer]:
    """Yield a server whose archive is missing, and whose disk appears full."""

    async def run_tool(*argv: str, timeout: float) -> str:
        return await to_thread.run_sync(lambda: run_as_postgres(*argv, check=False).stderr)

    with single_server() as created:
        created.configure("archive_mode = on", f"archive_command = 'cp %p {created.directory}/archive/%f'")
        monkeypatch.setattr(created.replica.context.server, "run_tool", run_tool)
        monkeypatch.setattr(full_wal_disk, "free_bytes", lambda cluster: 0)
        yield created


def crash(server: SingleServer, slot: str = "") -> set[str]:
    """Write WAL before a slot, before a checkpoint and after it. Return the segments."""
    create_slot = f"select pg_create_physical_replication_slot('{slot}', true)" if slot else "select"
    with server.running():
        server.query("create table r (n int)", *THREE_SEGMENTS, "checkpoint", create_slot)
        server.query(*THREE_SEGMENTS, "checkpoint", *THREE_SEGMENTS)
    return segments(server)


def segments(server: SingleServer) -> set[str]:
    return {segment.name for segment in list_segments(server.cluster, 1 << 20)}


def archived(server: SingleServer) -> set[str]:
    return {file.name for file in (server.directory / "archive").iterdir()}


async def test_wal_is_removed_only_once_it_is_archived_and_no_commit_is_lost(server: SingleServer) -> None:
    before, context = crash(server, "hasys_member_n2"), server.replica.context
    (server.data / f"pg_wal/archive_status/00000001{0:016}.ready").touch()  # Someone has deleted its segment.
    assert has_message(await free_wal_space(context), "postgresql.wal_archive_unavailable")
    run_as_postgres("mkdir", server.directory / "archive")
    assert await free_wal_space(context, before=0) == ""
    assert segments(server) == before
    assert await free_wal_space(context) == ""
    assert before - segments(server) == archived(server)
    assert len(archived(server)) >= 6
    with server.running():
        assert server.query("select count(*) from r") == "9"


@pytest.mark.deep
async def test_the_wal_of_a_consumer_or_of_a_base_backup_stays(server: SingleServer) -> None:
    before, context = crash(server, "consumer"), server.replica.context
    run_as_postgres("mkdir", server.directory / "archive")
    (server.data / "backup_label").touch()
    assert (await free_wal_space(context), segments(server)) == ("", before)
    (server.data / "backup_label").unlink()
    (server.data / "postgresql.auto.conf").write_text("nonsense")
    assert has_message(await free_wal_space(context), "postgresql.settings_unreadable")
    (server.data / "postgresql.auto.conf").write_text("")
    assert has_message(await free_wal_space(context), "postgresql.wal_held_by_slots")
    oldest = min(segments(server))
    with server.running():
        assert server.query("select pg_walfile_name(restart_lsn) from pg_replication_slots") == oldest


@pytest.mark.deep
async def test_wal_that_a_standby_marked_as_archived_is_pushed_before_its_removal(server: SingleServer) -> None:
    before = crash(server, "hasys_archive")
    server.spec.backup.SetInParent()
    for status in (server.data / "pg_wal/archive_status").glob("*.ready"):
        status.rename(status.with_suffix(".done"))
    run_as_postgres("mkdir", server.directory / "archive")
    await free_wal_space(server.replica.context)
    assert sorted(archived(server)) == sorted(before - segments(server))[-3:]
