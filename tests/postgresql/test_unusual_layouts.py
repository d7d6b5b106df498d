"""A former primary rejoins although its data directory contains things that make pg_rewind fail."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator

import pytest

from hasys.postgresql import disk
from hasys.postgresql.port import State
from tests.postgresql.quarantined import only_entry, query
from tests.postgresql.stage import Node, Stage, stage
from tests.postgresql.test_quarantine import ROWS, fail_over_after, rejoin

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.anyio, pytest.mark.timeout(300)]
UNREPLICATED = ("set synchronous_commit = local", "insert into r values (2)")


@pytest.fixture
async def two() -> AsyncIterator[Stage]:
    """A pair of its own for each test, because the tests change the layout. Both have row 1."""
    async with stage(2) as made:
        await made.settle()
        await made.until(lambda: disk.remark(made.partner.cluster).note is disk.Note.NONE)
        await made.primary.ask("insert into r values (1)")
        yield made


def make_directory(node: Node, name: str):
    directory = node.folder / name
    directory.mkdir()
    shutil.chown(directory, "postgres", "postgres")
    return directory


async def check_rejoins(former: Node) -> None:
    two = former.stage
    await two.primary.ask("insert into r values (3)")
    await rejoin(former)
    await two.paired(two.primary, former)
    await two.primary.stop()
    await two.take_over(former)
    assert await former.rows() == [1, 3]


@pytest.mark.parametrize("is_link", [False, True], ids=["directory", "link"])
async def test_the_server_log_of_a_failed_primary_survives_its_rewind(two: Stage, is_link: bool) -> None:
    for node in two.nodes:
        make_directory(node, "logs" if is_link else "data/main/log")
        if is_link:
            (node.data / "log").symlink_to(node.folder / "logs")
        (node.data / "log/postgresql-Mon.log").write_text(f"the log of {node.name}")
    former = await fail_over_after(two, *UNREPLICATED)
    await check_rejoins(former)
    assert (former.data / "log").is_symlink() == is_link
    assert (former.data / "log/postgresql-Mon.log").read_text() == f"the log of {former.name}"


async def test_a_database_that_the_new_primary_dropped_does_not_prevent_the_rewind(two: Stage) -> None:
    await two.primary.ask("create database other")
    former = await fail_over_after(two, *UNREPLICATED)
    await two.primary.ask("drop database other")
    await check_rejoins(former)
    assert State.COPYING not in former.states


async def test_the_prefetch_directory_of_a_backup_tool_does_not_prevent_the_rejoin(two: Stage) -> None:
    for node in two.nodes:
        prefetched = node.data / "pg_wal/.wal-g/prefetch/running"
        prefetched.mkdir(parents=True)
        (prefetched / f"0000000100000000000000F{node.name[1]}").write_text("")
        for path in (node.data / "pg_wal").rglob("*"):
            shutil.chown(path, "postgres", "postgres")
    await check_rejoins(await fail_over_after(two, *UNREPLICATED))


async def test_a_file_that_belongs_to_root_does_not_prevent_the_rejoin(two: Stage) -> None:
    former = await fail_over_after(two, *UNREPLICATED)
    (former.data / "mine").mkdir(mode=0o700)
    (former.data / "mine/notes").write_text("kept")
    await check_rejoins(former)
    kept = [file for entry in former.quarantine.entries() for file in entry.location.rglob("notes")]
    assert [file.read_text() for file in kept] == ["kept"]


async def test_a_former_primary_without_the_wal_for_a_rewind_is_cloned(two: Stage) -> None:
    """Its own checkpoints have removed the WAL of the last common checkpoint."""
    await two.primary.ask("alter role postgres set synchronous_commit = local")
    former = await fail_over_after(two, "insert into r values (2)", *("select pg_switch_wal()", "checkpoint") * 3)
    redo = disk.facts(former.cluster)["Latest checkpoint's REDO WAL file"]
    for segment in (former.data / "pg_wal").glob("?" * 24):
        if segment.name < redo:
            segment.unlink()
    await check_rejoins(former)
    assert State.COPYING in former.states
    assert await query(only_entry(former).location / "data", ROWS) == "1,2"


async def test_a_primary_whose_data_directory_is_emptied_is_left_and_cloned(two: Stage) -> None:
    former, successor = two.primary, two.partner
    for path in former.data.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    await two.until(lambda: bool(former.endings), name="the primary counts as failed")
    await former.stop(force=True)
    await two.take_over(successor)
    await check_rejoins(former)
