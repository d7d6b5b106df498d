"""Test that a plain base backup of a primary opens for writing, and that a former primary does not."""

import subprocess
from pathlib import Path

import anyio
import pytest

from hasys.resources.postgresql import config_maintenance
from hasys.resources.postgresql.local_instance_discovery import setpriv_prefix
from hasys.resources.postgresql.sql_session import QueryFailed
from tests.integration.postgresql.kernel.backup_helpers import Repository
from tests.integration.postgresql.kernel.environment import (
    BIN_DIR,
    PORT,
    SKIP_REASON,
    Environment,
    Node,
    create_environment,
)
from tests.integration.postgresql.kernel.quarantine_helpers import clear_quarantine, only_entry, query_data_dir

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]


async def run(program: str, *arguments: str | Path) -> str:
    argv = [*setpriv_prefix("postgres"), BIN_DIR / program, *arguments]
    with anyio.fail_after(60):
        result = await anyio.run_process(argv, cwd="/", stderr=subprocess.STDOUT, check=False)
    assert result.returncode == 0, result.stdout
    return result.stdout.decode()


async def assert_backup_is_independent(primary: Node, copy: Path) -> None:
    source = ("-h", primary.cluster.socket_dir, "-p", str(PORT))
    assert await run("pg_basebackup", *source, "-D", copy, "-Ncfast") == ""
    await run("pg_ctl", "start", "-D", copy, "-l", f"{copy}.log", "-o", f"-h '' -k {copy}")
    try:
        statements = ("-c", "insert into r values (99) returning n", "-c", "show archive_command")
        assert await run("psql", "-XAtq", "-h", copy, "-p", str(PORT), *statements) == "99\n(disabled)\n"
    finally:
        await run("pg_ctl", "stop", "-D", copy, "-m", "immediate")


async def assert_does_not_start(node: Node) -> None:
    control = (node.data / "global/pg_control").read_bytes()
    with node.start_unmanaged() as server:
        try:
            await node.env.wait_until(lambda: server.poll() is not None)
        finally:
            server.terminate()
    assert (server.returncode, (node.data / "global/pg_control").read_bytes()) == (1, control)


async def test_a_former_primary_that_is_started_by_hand_accepts_no_write(
    env: Environment, capfd: pytest.CaptureFixture[str]
) -> None:
    primary = env.primary
    assert not (primary.data / "standby.signal").exists()
    await primary.power_off()
    await assert_does_not_start(primary)
    assert "postmaster.opts" in capfd.readouterr().err
    await env.promote(primary)
    await primary.stop()
    with primary.start_unmanaged() as server:
        try:
            await env.wait_for_table(primary)
            with pytest.raises(QueryFailed, match="read-only"):
                await primary.query("insert into r values (1)")
        finally:
            server.terminate()
    await env.promote(primary)


@pytest.mark.deep
@pytest.mark.parametrize("ending", ["", "copy (select) to program 'kill -9 $PPID'\n"], ids=["exit", "crash"])
@pytest.mark.parametrize("fails_over", [False, True])
async def test_a_write_in_single_user_mode_is_not_lost(env: Environment, ending: str, fails_over: bool) -> None:
    former, standby = env.primary, env.sync_standby
    clear_quarantine(former)
    await former.query("insert into r values (1)")
    await former.power_off()
    (former.data / "postmaster.pid").unlink()
    argv = [*setpriv_prefix("postgres"), BIN_DIR / "postgres", "--single", "-D", former.cluster.config.parent]
    # In recent minor versions of PostgreSQL, the commit would otherwise wait for a standby forever.
    statements = f"set synchronous_commit = local\ninsert into r values (2)\n{ending}"
    with anyio.fail_after(60):
        await anyio.run_process(argv, input=statements.encode(), cwd="/", check=not ending)
    await env.promote(standby if fails_over else former)
    if fails_over:
        await former.start_standby()
    await env.primary.query("insert into r values (3)")
    for node in env.nodes:
        await env.wait_for_table(node)
        with anyio.fail_after(60):
            while 3 not in (rows := await node.rows()):  # noqa: ASYNC110  # The replay has no event.
                await anyio.sleep(0.05)
        assert rows == ([1, 3] if fails_over else [1, 2, 3])
    if fails_over:
        assert [cause for reason, cause in former.events if reason == "CommitsDropped"] == []
        assert await query_data_dir(only_entry(former).location / "data", "select n from r order by n") == "1\n2"


@pytest.mark.deep
@pytest.mark.timeout(300)
async def test_a_base_backup_is_an_ordinary_database(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The data directory holds the configuration, so the backup could inherit the settings of hasys too."""
    monkeypatch.setattr(config_maintenance, "REFRESH_SECONDS", 0.5)
    async with create_environment(2, plain=True) as env:
        first, second = env.nodes
        Repository(env).enable()
        env.spec.backup.full_every.FromSeconds(0)
        await env.promote(first)
        await second.start_standby()
        await env.wait_for_sync_standby(first)
        await first.query("create table r (n int)")
        (first.data / "standby.signal").touch()  # Releases before 0.3.1 kept it in a primary.

        env.store.history.clear()
        await env.wait_until(lambda: not (first.data / "standby.signal").exists())
        await assert_backup_is_independent(first, env.directory / "upgraded")
        assert all(record.partner for record in env.store.history)
        assert "pgbackrest" in await first.query_value("show archive_command")

        await first.power_off()
        await assert_does_not_start(first)
        await env.promote(second)
        await first.start_standby()
        await env.wait_for_sync_standby(second)
        await assert_backup_is_independent(second, env.directory / "promoted")

        await second.power_off()
        await second.replica.unmanage(was_primary=False)
        with second.start_unmanaged() as server:
            try:
                await env.wait_for_table(second)
                assert await second.query_value("select pg_is_in_recovery()")
            finally:
                server.terminate()
