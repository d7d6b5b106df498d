"""Test that manual changes to a running database neither end the service nor lose an acknowledged commit."""

import os
import shutil
import signal
import subprocess
from contextlib import AsyncExitStack, suppress
from dataclasses import replace

import anyio
import asyncpg
import pytest

from hasys.resources.postgresql import config_maintenance, primary_connection_probe, standby, synchronous_replication
from hasys.resources.postgresql.interfaces import ReplicaState
from tests.integration.postgresql.kernel.environment import BIN_DIR, PORT, Environment, Node, create_environment
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]
TERMINATE_BACKENDS = (
    "select pg_terminate_backend(pid) from pg_stat_activity where pid <> pg_backend_pid() and backend_type = "
)
DROP_ROLE = "reassign owned by hasys to postgres; drop owned by hasys; drop role hasys"
DISALLOW_CONNECTIONS = "alter database postgres with allow_connections false"
ROLE_OID_QUERY = "select oid::text from pg_roles where rolname = 'hasys'"


def has_rejoined(env: Environment) -> bool:
    """Return whether the synchronous standby was dropped at some point and there is one again now.

    A busy server may need more than one attempt.
    """
    standbys = [record.partner for record in env.store.history]
    return "" in standbys and standbys[-1] != ""


async def test_terminating_all_sessions_does_not_interrupt_the_service(env: Environment) -> None:
    primary = env.primary
    async with primary.connect() as client:
        for _ in range(3):
            await client.execute(f"{TERMINATE_BACKENDS} 'client backend'")
            await client.execute("insert into r select count(*) from r")
    await env.wait_until(lambda: primary.replica.status.position > env.store.record.floor)
    assert primary.states == [ReplicaState.PRIMARY]


async def test_standby_that_is_promoted_by_hand_is_stopped_and_follows_again(env: Environment) -> None:
    promoted = env.sync_standby
    await promoted.query("select pg_promote(false)")
    await env.wait_until(lambda: ReplicaState.COPYING in promoted.states)
    await env.primary.query("insert into r values (1)", timeout=60)
    await env.wait_until(lambda: promoted.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC))
    assert await promoted.query_value("select pg_is_in_recovery()")


@pytest.mark.parametrize("changed", ["synchronous_standby_names = ''", "fsync = off"])
async def test_unsafe_commit_setting_is_reverted_and_the_sync_standby_rejoins(env: Environment, changed: str) -> None:
    primary = env.primary
    env.store.history.clear()
    async with primary.connect() as client:
        await client.execute(f"alter system set {changed}")
        await client.execute("select pg_reload_conf()")
    await env.wait_until(lambda: has_rejoined(env))
    assert "PartnerDropped" in dict(primary.events)
    name = changed.partition(" ")[0]
    assert await primary.query_value("select setting from pg_settings where name = $1", name) not in ("", "off")
    await env.wait_until(lambda: ("SettingsOverridden", name) in primary.events)


async def test_standby_restarts_when_its_binary_is_replaced(env: Environment, monkeypatch: pytest.MonkeyPatch) -> None:
    """A package upgrade replaces the binary in this way."""
    monkeypatch.setattr(standby, "PACKAGE_UPDATE_SECONDS", 0)
    async_standby = env.async_standby
    programs = env.directory / "updated/bin"
    programs.mkdir(parents=True)
    for name in ("lib", "share"):  # A relocatable build finds these next to its programs.
        (programs.parent / name).symlink_to(BIN_DIR.parent / name)
    for program in BIN_DIR.iterdir():
        (programs / program.name).symlink_to(program)
    await async_standby.power_off()
    (programs / "postgres").unlink()
    shutil.copy(BIN_DIR / "postgres", programs)
    original, async_standby.cluster = async_standby.cluster, replace(async_standby.cluster, bin_dir=programs)
    async_standby.reset_replica()
    await async_standby.start_standby()
    await env.wait_until(lambda: async_standby.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC))
    before = async_standby.cgroup.pids()
    (programs / "postgres").unlink()
    shutil.copy(BIN_DIR / "postgres", programs)
    await env.wait_until(lambda: not set(before) & set(async_standby.cgroup.pids()))
    await env.wait_until(lambda: async_standby.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC))
    async_standby.cluster = original


@pytest.mark.deep
async def test_recovery_target_left_by_a_restore_does_not_prevent_a_start(env: Environment) -> None:
    primary = env.primary
    await primary.query("insert into r values (1)")
    async with primary.connect() as client:
        await client.execute("alter system set recovery_target_time = '2020-01-01'")
    await primary.power_off()
    await env.promote(primary)
    assert await primary.rows() == [1]


async def test_delayed_standby_takes_over_without_delay(env: Environment) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    before = sync_standby.cluster.config.read_text()
    sync_standby.cluster.config.write_text(f"{before}recovery_min_apply_delay = '1h'\n")
    await sync_standby.query("select pg_reload_conf()")
    await primary.query("insert into r values (1)")
    assert await sync_standby.rows() == []
    await primary.power_off()
    await env.promote(sync_standby)
    assert await sync_standby.rows() == [1]
    sync_standby.cluster.config.write_text(before)
    await primary.start_standby()


async def test_standby_names_overwritten_by_another_tool_are_repaired(env: Environment) -> None:
    primary = env.primary
    env.store.history.clear()
    before = primary.cluster.config.read_text()
    primary.cluster.config.write_text(f"{before}synchronous_standby_names = ''\n")
    await primary.query("select pg_reload_conf()")
    await env.wait_until(lambda: has_rejoined(env))
    primary.cluster.config.write_text(before)


@pytest.mark.deep
async def test_port_changed_on_every_node_applies_after_the_next_start() -> None:
    async with create_environment(2) as env:
        first, second = env.nodes
        await env.promote(first)
        await second.start_standby()
        await env.wait_for_sync_standby(first)
        for node in env.nodes:
            text = node.cluster.config.read_text()
            node.cluster.config.write_text(text.replace(f"port = {PORT}", f"port = {PORT + 1}"))
        await first.stop()
        await env.promote(first)
        await env.wait_for_sync_standby(first)
        assert await first.query_value("select setting from pg_settings where name = 'port'") == str(PORT + 1)


async def test_standby_takes_over_when_all_its_connections_are_in_use(env: Environment) -> None:
    """The clients connect as superuser, so they also occupy the connections that PostgreSQL reserves."""
    primary, sync_standby = env.primary, env.sync_standby
    async with AsyncExitStack() as clients:
        with suppress(asyncpg.TooManyConnectionsError):
            while True:
                await clients.enter_async_context(sync_standby.connect())
        await primary.power_off()
        await sync_standby.start_primary()
        await env.wait_until(lambda: sync_standby.state is ReplicaState.PRIMARY)
        assert ReplicaState.CRASHED not in sync_standby.states
    await primary.start_standby()


@pytest.mark.parametrize(
    "statement",
    [
        pytest.param("alter role hasys nologin", marks=pytest.mark.deep),
        pytest.param("alter role hasys nosuperuser", marks=pytest.mark.deep),
        DROP_ROLE,
    ],
)
async def test_hasys_role_is_restored_after_it_is_restricted_or_dropped(
    env: Environment, monkeypatch: pytest.MonkeyPatch, statement: str
) -> None:
    """Without the role's privileges, hasys could no longer open a replica on any server."""
    monkeypatch.setattr(synchronous_replication, "ACCESS_CHECK_SECONDS", 0.3)
    primary, sync_standby = env.primary, env.sync_standby
    await primary.restart_agent()
    await env.wait_for_sync_standby(primary)
    async with primary.connect() as client:
        await client.execute(statement)
        count_query = "select count(*) from pg_authid where rolname = 'hasys' and rolsuper and rolcanlogin"
        while not await client.fetchval(count_query):  # noqa: ASYNC110  # There is no event to wait for.
            await anyio.sleep(0.01)
    await env.wait_for_sync_standby(primary, sync_standby)
    await primary.power_off()
    await env.promote(sync_standby)
    assert ReplicaState.CRASHED not in primary.states
    await primary.start_standby()


@pytest.mark.deep
async def test_standby_takes_over_when_it_replays_the_recreated_role_only_at_promotion(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its connections under the old role can no longer see anything, and they get no error about that."""
    monkeypatch.setattr(synchronous_replication, "ACCESS_CHECK_SECONDS", 0.3)
    primary, sync_standby = env.primary, env.sync_standby
    await primary.restart_agent()
    await env.wait_for_sync_standby(primary, sync_standby)
    await sync_standby.query("select pg_wal_replay_pause()")
    async with primary.connect() as client:
        before = await client.fetchval(ROLE_OID_QUERY)
        await client.execute(DROP_ROLE)
        # There is no event to wait for.
        while await client.fetchval(ROLE_OID_QUERY) in (None, before):  # noqa: ASYNC110
            await anyio.sleep(0.01)
    await env.wait_for_sync_standby(primary, sync_standby)
    await primary.power_off()
    await env.promote(sync_standby)
    await primary.start_standby()


@pytest.mark.parametrize(
    "statement",
    [
        pytest.param("alter role hasys nologin", marks=pytest.mark.deep),
        pytest.param("alter role hasys nosuperuser", marks=pytest.mark.deep),
        DROP_ROLE,
    ],
)
async def test_standby_takes_over_when_the_hasys_role_is_unusable(env: Environment, statement: str) -> None:
    """The primary was lost before it could repair the role."""
    primary, sync_standby = env.primary, env.sync_standby
    async with primary.connect() as client:
        await client.execute(statement)
    await primary.power_off()
    await env.promote(sync_standby)
    await primary.start_standby()
    await env.wait_for_sync_standby(sync_standby)
    assert await sync_standby.query_value("select rolsuper from pg_roles where rolname = 'hasys'")


@pytest.mark.deep
@pytest.mark.parametrize("statement", ["drop database postgres with (force)", DISALLOW_CONNECTIONS])
async def test_service_runs_and_fails_over_without_the_postgres_database(
    env: Environment, monkeypatch: pytest.MonkeyPatch, statement: str
) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    await _execute_as_admin(primary, statement)
    await primary.power_off()
    await env.promote(sync_standby)
    await primary.start_standby()
    await env.wait_for_sync_standby(sync_standby)
    monkeypatch.setattr(synchronous_replication, "ACCESS_CHECK_SECONDS", 0.3)
    await sync_standby.restart_agent()
    await env.wait_for_sync_standby(sync_standby)
    sync_standby.states.clear()
    await _execute_as_admin(sync_standby, statement)
    while not await _has_database(sync_standby):  # noqa: ASYNC110  # There is no event to wait for.
        await anyio.sleep(0.01)
    await env.wait_for_sync_standby(sync_standby)
    assert ReplicaState.CRASHED not in sync_standby.states


async def _execute_as_admin(node: Node, statement: str) -> None:
    """Run a statement from another database, as an administrator would, and terminate all other client sessions."""
    async with node.connect("template1") as client:
        await client.execute(statement)
        await client.execute(TERMINATE_BACKENDS + "'client backend'")


async def _has_database(node: Node) -> bool:
    async with node.connect("template1") as client:
        return bool(
            await client.fetchval("select count(*) from pg_database where datname = 'postgres' and datallowconn")
        )


@pytest.mark.deep
async def test_server_that_accepts_no_connections_is_restarted_despite_live_sessions(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(primary_connection_probe, "CHECK_SECONDS", 0.5)
    monkeypatch.setattr(primary_connection_probe, "FAILURE_TIMEOUT_SECONDS", 2)
    primary = env.primary
    await primary.restart_agent()
    await env.wait_for_sync_standby(primary)
    postmaster_pid = int((primary.data / "postmaster.pid").read_text().splitlines()[0])
    async with primary.connect() as client:
        os.kill(postmaster_pid, signal.SIGSTOP)
        assert await client.fetchval("select 1") == 1
        await env.wait_until(lambda: ReplicaState.CRASHED in primary.states)
    await env.wait_for_sync_standby(primary)
    assert has_message(str(primary.exits[0]), "postgresql.connections_failing")


@pytest.mark.deep
async def test_hung_session_of_the_agent_does_not_hide_a_hung_standby(env: Environment) -> None:
    primary = env.primary
    assert primary.send_signal(0, "[local]")
    with primary.paused("[local]"), env.sync_standby.paused():
        await primary.query("insert into r select count(*) from r", timeout=60)
    assert not primary.exits


@pytest.mark.deep
async def test_primary_whose_files_were_deleted_fails_and_the_standby_keeps_every_commit() -> None:
    async with create_environment(2) as env:
        first, second = env.nodes
        await env.promote(first)
        await second.start_standby()
        await env.wait_for_sync_standby(first, second)
        await first.query("create table r as select 1 as n")
        with first.paused():
            await anyio.run_process(["find", first.data, "-mindepth", "1", "-delete"])
        await env.wait_until(lambda: bool(first.exits), 90)
        await env.promote(second)
        assert await second.rows() == [1]


async def test_failing_archive_command_is_reported_before_the_disk_fills(env: Environment) -> None:
    primary = env.primary
    before = primary.cluster.config.read_text()
    primary.cluster.config.write_text(f"{before}archive_command = '/bin/false'\n")
    await primary.query("select pg_reload_conf()")
    await primary.query("select pg_switch_wal()")
    await env.wait_until(lambda: has_message(primary.replica.status.message, "postgresql.archiving_fails"))
    primary.cluster.config.write_text(before)
    await primary.query("select pg_reload_conf()")
    await env.wait_until(lambda: not primary.replica.status.message)


async def test_config_error_is_reported_before_it_does_harm(env: Environment, monkeypatch: pytest.MonkeyPatch) -> None:
    """PostgreSQL would reject all further setting changes, so commits would keep waiting for a lost standby."""
    monkeypatch.setattr(synchronous_replication, "ACCESS_CHECK_SECONDS", 0.3)
    monkeypatch.setattr(config_maintenance, "CHECK_SECONDS", 0.3)
    await env.primary.restart_agent()
    await env.wait_for_sync_standby(env.primary)
    for node in (env.primary, env.sync_standby):
        before = node.cluster.config.read_text()
        node.cluster.config.write_text(f"{before}work_memo = 4MB\n")
        await env.wait_until(lambda node=node: "unrecognized configuration parameter" in node.replica.status.message)
        assert f"line {len(before.splitlines()) + 1}:" in node.replica.status.message
        node.cluster.config.write_text(before)
        await env.wait_until(lambda node=node: not node.replica.status.message)


@pytest.mark.deep
async def test_unmanaged_database_has_no_hasys_superuser() -> None:
    async with create_environment(1) as env:
        node = env.nodes[0]
        await env.promote(node)
        await node.stop()
        await node.replica.unmanage(was_primary=True)
        server = node.start_unmanaged()
        psql = [
            BIN_DIR / "psql",
            "-h",
            node.cluster.socket_dir,
            "-p",
            str(node.cluster.port),
            "-U",
            "postgres",
            "-XAtc",
        ]
        statement = "select count(*), pg_is_in_recovery() from pg_roles where rolname = 'hasys'"
        outputs: list[str] = []

        def has_output() -> bool:
            outputs.append(subprocess.run([*psql, statement], capture_output=True, text=True, check=False).stdout)
            return bool(outputs[-1])

        await env.wait_until(has_output)
        assert outputs[-1] == "0|f\n"
        server.terminate()
        server.wait()
