"""Test that a node that was down rejoins automatically, by streaming, by a rewind or by a new clone."""

import os
import re
import shutil
import signal
import subprocess
from dataclasses import replace

import anyio
import pytest

from hasys.model.database_replica_record import ReplicaRecord
from hasys.resources.postgresql import synchronous_replication
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.settings import SYNCFS_VERSION
from tests.integration.postgresql.kernel.environment import (
    BIN_DIR,
    BackgroundWrite,
    Environment,
    Node,
    create_environment,
    major_version,
)
from tests.support.messages import has_message, pattern, starts_with_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]
STREAMING = (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC)


async def _crash_with_unreplicated_commit(env: Environment, row: int) -> None:
    """Power off all nodes while the primary has an unacknowledged commit that no standby has received."""
    others = [node for node in env.nodes if node is not env.primary]
    for node in others:
        await node.power_off()
    BackgroundWrite(env.primary, row)
    await env.wait_until(lambda: bool(env.primary.send_signal(0, "waiting for")))
    await env.primary.power_off()


async def test_unacknowledged_commit_is_discarded_counted_and_never_visible(env: Environment) -> None:
    """This holds even before the new primary's first checkpoint, without which pg_rewind sees no divergence."""
    primary, sync_standby = env.primary, env.sync_standby
    await _crash_with_unreplicated_commit(env, 1)
    await sync_standby.start_primary()
    await primary.start_standby()
    observed = []
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(_poll_rows, primary, observed)
        await env.wait_until(lambda: primary.state in STREAMING)
        tasks.cancel_scope.cancel()
    assert [1] not in observed
    assert ReplicaState.REWINDING in primary.states
    assert ReplicaState.COPYING not in primary.states
    assert starts_with_message(dict(primary.events)["CommitsDropped"], "postgresql.commits_dropped", count=1)
    assert not primary.quarantine.divergences.entries()


async def _poll_rows(node: Node, observed: list[list[int]]) -> None:
    while True:
        try:
            observed.append(await node.rows())
        except Exception:  # The server is not running.
            await anyio.sleep(0.005)


@pytest.mark.deep
async def test_killed_rewind_is_followed_by_a_clone(env: Environment) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    programs = env.directory / "programs"
    programs.mkdir()
    for program in BIN_DIR.iterdir():
        (programs / program.name).symlink_to(program)
    (programs / "pg_rewind").unlink()
    (programs / "pg_rewind").write_text(f'#!/bin/sh\n{BIN_DIR}/pg_rewind "$@"\nkill -9 $$\n')
    (programs / "pg_rewind").chmod(0o755)
    await _crash_with_unreplicated_commit(env, 1)
    original, primary.cluster = primary.cluster, replace(primary.cluster, bin_dir=programs)
    primary.reset_replica()
    await sync_standby.start_primary()
    await primary.start_standby()
    await env.wait_until(lambda: primary.state in STREAMING)
    assert primary.states.index(ReplicaState.REWINDING) < primary.states.index(ReplicaState.COPYING)
    assert await primary.rows() == []
    primary.cluster = original


@pytest.mark.deep
async def test_a_standby_that_is_ahead_of_the_new_primary_is_rewound(env: Environment) -> None:
    primary, sync_standby, async_standby = env.primary, env.sync_standby, env.async_standby
    await sync_standby.power_off()
    BackgroundWrite(primary, 1)
    while not await async_standby.rows():
        assert ReplicaState.CRASHED not in primary.states
    await primary.power_off()
    await env.promote(sync_standby)
    await env.wait_until(lambda: ReplicaState.REWINDING in async_standby.states and async_standby.state in STREAMING)
    assert await async_standby.rows() == []
    await primary.start_standby()


@pytest.mark.deep
async def test_stale_pid_file_does_not_prevent_a_start(env: Environment) -> None:
    async_standby = env.async_standby
    await async_standby.power_off()
    (async_standby.data / "postmaster.pid").write_text(f"{os.getppid()}\n{async_standby.data}\n1\n")
    await async_standby.start_standby()
    await env.wait_until(lambda: async_standby.state in STREAMING)


@pytest.mark.deep
async def test_manually_started_server_is_read_only_and_is_stopped_before_promotion(
    env: Environment,
) -> None:
    primary = env.primary
    await primary.stop()  # After a power loss, the start lock would refuse the start.
    server = primary.start_unmanaged()
    while (in_recovery := await _is_in_recovery(primary)) is None:
        assert server.poll() is None
    assert in_recovery
    await env.promote(primary)
    assert server.wait(5) == 0
    assert "ForeignStart" in dict(primary.events)


async def _is_in_recovery(node: Node) -> bool | None:
    try:
        return bool(await node.query_value("select pg_is_in_recovery()"))
    except Exception:  # The server does not accept connections yet.
        await anyio.sleep(0.01)
        return None


@pytest.mark.deep
async def test_standby_with_lower_limits_than_the_primary_follows_and_takes_over(env: Environment) -> None:
    primary, sync_standby, async_standby = env.primary, env.sync_standby, env.async_standby
    await primary.query("alter system set max_connections = 60")
    await primary.stop()
    await env.promote(primary)
    await primary.query("insert into r values (1)")
    await env.wait_until(lambda: sync_standby.state in STREAMING and async_standby.state in STREAMING)
    await env.wait_for_sync_standby(primary)
    sync_standby = env.sync_standby
    await primary.power_off()
    await env.promote(sync_standby)
    assert await sync_standby.rows() == [1]
    await primary.start_standby()


async def _remove_old_wal(primary: Node) -> None:
    for _ in range(2):
        await primary.query("insert into r values (1)")
        await primary.query("truncate r")
        await primary.query("select pg_switch_wal()")
    await primary.query("checkpoint")
    current = await primary.query_value("select pg_walfile_name(pg_current_wal_lsn())")
    for file in (primary.data / "pg_wal").iterdir():
        if len(file.name) == len(current) and file.name[8:] < current[8:]:
            file.unlink()


async def test_standby_is_cloned_when_the_wal_that_it_needs_is_gone(env: Environment) -> None:
    primary, async_standby = env.primary, env.async_standby
    await async_standby.power_off()
    await _remove_old_wal(primary)
    await async_standby.start_standby()
    await env.wait_until(lambda: ReplicaState.COPYING in async_standby.states and async_standby.state in STREAMING)


async def test_a_former_primary_is_cloned_if_the_wal_that_follows_its_rewind_is_gone(env: Environment) -> None:
    """pg_rewind succeeds without that WAL, but the server then never reaches a consistent state."""
    former, sync_standby = env.primary, env.sync_standby
    await _crash_with_unreplicated_commit(env, 1)
    await env.promote(sync_standby)
    await _remove_old_wal(sync_standby)
    await former.start_standby()
    await env.wait_until(lambda: former.state in STREAMING)
    assert ReplicaState.COPYING in former.states
    assert await former.rows() == []


async def test_a_rewound_replica_does_not_replay_its_own_wal_past_the_fork(env: Environment) -> None:
    """The primary has removed only the segment with the fork, which pg_rewind keeps from the old timeline."""
    former, sync_standby = env.primary, env.sync_standby
    await former.query("select pg_switch_wal()")
    await former.query("checkpoint")
    await former.query("insert into r values (1)")
    for node in (sync_standby, env.async_standby):
        await node.power_off()
    BackgroundWrite(former, 2)
    await env.wait_until(lambda: bool(former.send_signal(0, "waiting for")))
    await former.query("select pg_switch_wal()")
    await former.power_off()
    await env.promote(sync_standby)
    fork_segment = await sync_standby.query_value("select pg_walfile_name(pg_switch_wal())")
    await sync_standby.query("insert into r values (3)")
    await sync_standby.query("checkpoint")
    for file in (sync_standby.data / "pg_wal").glob(f"*{fork_segment[8:]}*"):
        file.unlink()
    await former.start_standby()
    await env.wait_until(lambda: former.state in STREAMING)
    assert ReplicaState.COPYING in former.states
    assert await former.rows() == [1, 3]


@pytest.mark.deep
async def test_shared_archive_accepts_the_wal_of_every_primary(env: Environment) -> None:
    archive = env.directory / "archive"
    archive.mkdir()
    os.chmod(archive, 0o777)
    command = f"archive_command = 'test ! -e {archive}/%f && cp %p {archive}/%f'\n"
    for node in env.nodes:
        with (node.cluster.config).open("a") as file:
            file.write(command)
        await node.query("select pg_reload_conf()")
    for _ in range(3):
        former, sync_standby = env.primary, env.sync_standby
        await former.power_off()
        await env.promote(sync_standby)
        await former.start_standby()
        await sync_standby.query("select pg_switch_wal()")
        await env.wait_for_sync_standby(sync_standby)
        status = sync_standby.data / "pg_wal/archive_status"
        await env.wait_until(
            lambda status=status: not list(status.glob("*.ready")), description="all of the log is archived"
        )


@pytest.mark.deep
async def test_standby_streams_after_missing_two_timeline_switches_in_one_segment(env: Environment) -> None:
    """With archiving enabled, PostgreSQL renames the segment that the standby requests."""
    primary, async_standby = env.primary, env.async_standby
    await async_standby.power_off()
    for _ in range(2):
        await primary.power_off()
        await env.promote(primary)
    await async_standby.start_standby()
    await env.wait_until(lambda: async_standby.state in STREAMING)
    assert ReplicaState.COPYING not in async_standby.states


async def test_standby_rejoins_after_another_tool_rewrote_the_access_rules(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(synchronous_replication, "ACCESS_CHECK_SECONDS", 0.5)
    primary, async_standby = env.primary, env.async_standby
    await async_standby.power_off()
    primary.cluster.hba.write_text("local all postgres trust\n")
    await primary.restart_agent()
    await env.wait_until(lambda: "hasys" in primary.cluster.hba.read_text())
    async with primary.connect() as client:
        await client.execute("alter role hasys password 'another'")
    await async_standby.start_standby()
    await env.wait_until(lambda: async_standby.state in STREAMING)


async def test_config_file_owned_by_root_does_not_prevent_a_start(env: Environment) -> None:
    """Other tools install such files."""
    async_standby = env.async_standby
    await async_standby.power_off()
    os.chown(async_standby.cluster.config, 0, 0)
    async_standby.cluster.config.chmod(0o644)
    async_standby.discover_cluster()
    await async_standby.start_standby()
    await env.wait_until(lambda: async_standby.state in STREAMING)


@pytest.mark.deep
async def test_rewind_is_retried_without_a_clone_when_its_source_crashes(env: Environment) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    await _crash_with_unreplicated_commit(env, 1)
    await env.promote(sync_standby)
    primary.on_state = lambda state: (
        sync_standby.cgroup.kill() if primary.states.count(ReplicaState.REWINDING) == 1 else None
    )
    await primary.start_standby()
    await env.wait_until(lambda: ReplicaState.CRASHED in sync_standby.states)
    await env.wait_until(lambda: primary.state in STREAMING)
    assert ReplicaState.COPYING not in primary.states
    assert await primary.rows() == []


async def test_machine_clone_that_was_used_independently_is_not_overwritten() -> None:
    """The clone has the primary's system identifier, and tables that no other node has."""
    async with create_environment(2) as env:
        first, clone = env.nodes
        clone.data.rmdir()
        await anyio.run_process(["cp", "-a", str(first.data), str(clone.data)])
        server = clone.start_unmanaged()
        await env.wait_until(lambda: (clone.data / "postmaster.pid").exists())
        psql = [BIN_DIR / "psql", "-h", clone.cluster.socket_dir, "-p", str(clone.cluster.port), "-U", "postgres"]
        await env.wait_until(
            lambda: not subprocess.run([*psql, "-c", "create table own (n int)"], check=False).returncode
        )
        server.send_signal(signal.SIGINT)
        server.wait()
        await env.promote(first)
        await clone.start_standby()
        await env.wait_until(lambda: clone.state in (ReplicaState.BROKEN, *STREAMING))
        assert has_message(
            clone.replica.status.message,
            "postgresql.unrelated_data",
            user_object=re.compile(pattern("postgresql.object_table")),
        )


@pytest.mark.deep
async def test_wal_directory_stays_on_its_own_disk_when_a_clone_fails_and_is_retried(env: Environment) -> None:
    async_standby = env.async_standby
    await async_standby.power_off()
    wal_dir = async_standby.data.with_name("log")
    (async_standby.data / "pg_wal").rename(wal_dir)
    (async_standby.data / "pg_wal").symlink_to(wal_dir)
    (async_standby.data / "PG_VERSION").unlink()
    (async_standby.data / "global/pg_control").unlink()
    programs = env.directory / "slow"
    programs.mkdir()
    for program in BIN_DIR.iterdir():
        (programs / program.name).symlink_to(program)
    (programs / "pg_basebackup").unlink()
    (programs / "pg_basebackup").write_text(f'#!/bin/sh\nexec {BIN_DIR}/pg_basebackup --max-rate=10M "$@"\n')
    (programs / "pg_basebackup").chmod(0o755)
    original, async_standby.cluster = async_standby.cluster, replace(async_standby.cluster, bin_dir=programs)
    async_standby.reset_replica()
    await async_standby.start_standby()
    await env.wait_until(lambda: bool(env.primary.send_signal(signal.SIGTERM, "sending backup")))
    await env.wait_until(lambda: async_standby.state in STREAMING)
    assert (async_standby.data / "pg_wal").resolve() == wal_dir
    async_standby.cluster = original


async def test_replica_from_before_a_restore_does_not_mix_two_timeline_histories() -> None:
    """The group is deleted and recreated for the restore, so it reuses a timeline number for a different timeline."""
    async with create_environment(2) as env:
        first, second = env.nodes
        await env.promote(first)
        await first.query("create table r (n int primary key)")
        await first.stop()
        backup = first.data.with_name("backup")
        await anyio.run_process(["cp", "-a", str(first.data), str(backup)])
        await env.promote(first)
        await second.start_standby()
        await env.wait_for_sync_standby(first, second)
        await first.query("insert into r values (1)")
        for node in env.nodes:
            await node.stop()
            await node.replica.unmanage(was_primary=node is first)
        shutil.rmtree(first.data)
        backup.rename(first.data)
        env.store.record = ReplicaRecord()
        await env.promote(first)
        await first.query("insert into r select generate_series(2, 5000)")
        await second.start_standby()
        await env.wait_for_sync_standby(first, second)
        assert await second.rows() == await first.rows()


async def test_clone_sends_tcp_keepalives_within_seconds(env: Environment) -> None:
    """Otherwise a power loss of the primary would keep the clone waiting for two hours."""
    async_standby = env.async_standby
    await async_standby.power_off()
    shutil.rmtree(async_standby.data)
    await async_standby.start_standby()
    timers: list[str] = []

    def keepalive_timers() -> list[str]:
        output = subprocess.run(["ss", "-tnopH"], capture_output=True, text=True, check=True).stdout
        timers.extend(re.findall(r'"pg_basebackup".*timer:\(keepalive,([^,]+)', output))
        return timers

    await env.wait_until(lambda: bool(keepalive_timers()))
    assert all(re.fullmatch(r"[\d.]+(ms|sec)", timer) for timer in timers)
    await env.wait_until(lambda: async_standby.state in STREAMING)


async def test_clone_succeeds_on_a_freshly_mounted_disk(env: Environment) -> None:
    """The data directory is owned by root and is world-readable."""
    async_standby = env.async_standby
    await async_standby.power_off()
    shutil.rmtree(async_standby.data)
    (async_standby.data / "lost+found").mkdir(parents=True)
    async_standby.data.chmod(0o755)
    await async_standby.start_standby()
    await env.wait_until(lambda: async_standby.state in STREAMING)


@pytest.mark.deep
async def test_crash_recovery_uses_syncfs(env: Environment) -> None:
    """Syncing one file at a time takes 10 s on a disk, and minutes when there are many tables."""
    query = "select current_setting('recovery_init_sync_method', true)"
    expected = "syncfs" if major_version() >= SYNCFS_VERSION else None
    assert {await node.query_value(query) for node in env.nodes} == {expected}
