"""Test that the WAL archive has no gap after a former primary returns, or that the missing files are quarantined."""

import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from hasys.resources.postgresql.interfaces import ReplicaState
from tests.integration.postgresql.kernel.environment import Environment, Node
from tests.integration.postgresql.kernel.quarantine_helpers import clear_quarantine, only_entry

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]


@pytest.fixture
async def archive(env: Environment, request: pytest.FixtureRequest) -> AsyncIterator[Path]:
    """Yield the primary's archive directory. It does not exist yet, so ``archive_command`` fails."""
    primary, directory = env.primary, env.directory / f"archive-{id(request)}"
    clear_quarantine(primary)
    before = primary.cluster.config.read_text()
    primary.cluster.config.write_text(f"{before}archive_command = 'test ! -e {directory}/%f && cp %p {directory}/%f'\n")
    await primary.stop()  # A reload would reach the archiver at an unknown time.
    await env.promote(primary)
    await env.wait_for_sync_standby(primary)
    yield directory
    primary.cluster.config.write_text(before)
    await primary.query("select pg_reload_conf()")


async def fill_segment(primary: Node, row: int) -> str:
    """Complete a WAL segment, and return its name."""
    await primary.query("insert into r values ($1)", row)
    return str(await primary.query_value("select pg_walfile_name(pg_switch_wal())"))


async def lose_primary(env: Environment, *, crash: bool) -> tuple[Node, set[str]]:
    """Move the primary role. Return the former primary and two segments that it has not archived."""
    primary, sync_standby = env.primary, env.sync_standby
    segments = {await fill_segment(primary, row) for row in (1, 2)}
    await primary.query("insert into r values (3)")
    await (primary.power_off() if crash else primary.stop())
    await env.promote(sync_standby)
    return primary, segments


@pytest.mark.parametrize("crash", [True, pytest.param(False, marks=pytest.mark.deep)])
async def test_a_former_primary_archives_its_backlog_before_it_follows(
    env: Environment, archive: Path, crash: bool
) -> None:
    former, segments = await lose_primary(env, crash=crash)
    os.mkdir(archive)
    shutil.chown(archive, "postgres")
    await former.start_standby()
    await env.wait_until(lambda: former.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC))
    assert segments <= set(os.listdir(archive))
    assert former.quarantine.entries() == []


@pytest.mark.deep
async def test_segments_that_cannot_be_archived_are_quarantined(env: Environment, archive: Path) -> None:
    former, segments = await lose_primary(env, crash=True)
    await former.start_standby()
    await env.wait_until(lambda: former.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC))
    assert segments <= {file.name for file in (only_entry(former).location / "wal").iterdir()}
