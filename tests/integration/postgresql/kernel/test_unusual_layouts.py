"""Test that a former primary rejoins although its data directory has contents that make pg_rewind fail."""

import shutil
from collections.abc import AsyncIterator

import pytest

from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.interfaces import ReplicaState
from tests.integration.postgresql.kernel.divergence import ROWS_QUERY, fail_over_after, rejoin
from tests.integration.postgresql.kernel.environment import Environment, Node, create_environment
from tests.integration.postgresql.kernel.quarantine_helpers import only_entry, query_data_dir

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.anyio, pytest.mark.timeout(300)]
UNREPLICATED = ("set synchronous_commit = local", "insert into r values (2)")


@pytest.fixture
async def pair() -> AsyncIterator[Environment]:
    """Yield two new nodes that both have row 1. Each test gets its own, because the tests change the layout."""
    async with create_environment(2) as env:
        await env.settle()
        await env.wait_until(
            lambda: control_data.read_marker(env.sync_standby.cluster).note is control_data.ReplicaMarkerKind.NONE
        )
        await env.primary.query("insert into r values (1)")
        yield env


def make_directory(node: Node, name: str):
    directory = node.directory / name
    directory.mkdir()
    shutil.chown(directory, "postgres", "postgres")
    return directory


async def check_rejoins(former: Node) -> None:
    """Check that a former primary rejoins, can be promoted again, and then has exactly the replicated rows."""
    env = former.env
    await env.primary.query("insert into r values (3)")
    await rejoin(former)
    await env.wait_for_sync_standby(env.primary, former)
    await env.primary.stop()
    await env.promote(former)
    assert await former.rows() == [1, 3]


@pytest.mark.parametrize("is_link", [False, True], ids=["directory", "link"])
async def test_the_server_log_of_a_failed_primary_survives_its_rewind(pair: Environment, is_link: bool) -> None:
    for node in pair.nodes:
        make_directory(node, "logs" if is_link else "data/main/log")
        if is_link:
            (node.data / "log").symlink_to(node.directory / "logs")
        (node.data / "log/postgresql-Mon.log").write_text(f"the log of {node.name}")
    former = await fail_over_after(pair, *UNREPLICATED)
    await check_rejoins(former)
    assert (former.data / "log").is_symlink() == is_link
    assert (former.data / "log/postgresql-Mon.log").read_text() == f"the log of {former.name}"


async def test_a_database_that_the_new_primary_dropped_does_not_prevent_the_rewind(pair: Environment) -> None:
    await pair.primary.query("create database other")
    former = await fail_over_after(pair, *UNREPLICATED)
    await pair.primary.query("drop database other")
    await check_rejoins(former)
    assert ReplicaState.COPYING not in former.states


async def test_prefetch_directory_of_a_backup_tool_does_not_prevent_the_rejoin(pair: Environment) -> None:
    for node in pair.nodes:
        prefetched = node.data / "pg_wal/.wal-g/prefetch/running"
        prefetched.mkdir(parents=True)
        (prefetched / f"0000000100000000000000F{node.name[1]}").write_text("")
        for path in (node.data / "pg_wal").rglob("*"):
            shutil.chown(path, "postgres", "postgres")
    await check_rejoins(await fail_over_after(pair, *UNREPLICATED))


async def test_a_file_that_belongs_to_root_does_not_prevent_the_rejoin(pair: Environment) -> None:
    former = await fail_over_after(pair, *UNREPLICATED)
    (former.data / "mine").mkdir(mode=0o700)
    (former.data / "mine/notes").write_text("kept")
    await check_rejoins(former)
    quarantined = [file for entry in former.quarantine.entries() for file in entry.location.rglob("notes")]
    assert [file.read_text() for file in quarantined] == ["kept"]


async def test_a_former_primary_without_the_wal_for_a_rewind_is_cloned(pair: Environment) -> None:
    """Its own checkpoints have removed the WAL of the last common checkpoint."""
    await pair.primary.query("alter role postgres set synchronous_commit = local")
    former = await fail_over_after(pair, "insert into r values (2)", *("select pg_switch_wal()", "checkpoint") * 3)
    redo = control_data.read_control_fields(former.cluster)["Latest checkpoint's REDO WAL file"]
    for segment in (former.data / "pg_wal").glob("?" * 24):
        if segment.name < redo:
            segment.unlink()
    await check_rejoins(former)
    assert ReplicaState.COPYING in former.states
    assert await query_data_dir(only_entry(former).location / "data", ROWS_QUERY) == "1,2"


async def test_primary_with_an_emptied_data_directory_fails_over_and_is_cloned(pair: Environment) -> None:
    former, successor = pair.primary, pair.sync_standby
    for path in former.data.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    await pair.wait_until(lambda: bool(former.exits), description="the primary counts as failed")
    await former.stop(force=True)
    await pair.promote(successor)
    await check_rejoins(former)
