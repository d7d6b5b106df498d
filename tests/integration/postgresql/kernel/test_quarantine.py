"""Test that a replica is rewound or cloned only after the data that its primary lacks has been quarantined."""

import shutil
import time
from dataclasses import replace
from subprocess import CalledProcessError
from types import SimpleNamespace

import anyio
import pytest

from hasys.config.state.quarantine import disk_usage
from hasys.resources.postgresql import control_data, divergence, partial_copy, standby, synchronous_standby_names
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.sql_session import QueryFailed
from tests.integration.postgresql.kernel.divergence import ROWS_QUERY, fail_over_after, rejoin
from tests.integration.postgresql.kernel.environment import BIN_DIR, PORT, Environment, Node, create_environment
from tests.integration.postgresql.kernel.quarantine_helpers import (
    AS_POSTGRES,
    clear_quarantine,
    only_entry,
    query_data_dir,
    replaced_program,
)
from tests.integration.postgresql.kernel.slot_helpers import start_cluster
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]


@pytest.fixture
async def env(env: Environment) -> Environment:
    clear_quarantine(*env.nodes)
    return env


async def test_yielding_site_quarantines_a_startable_database_with_wal_and_tablespace() -> None:
    """The survivor never saw the timeline of the other site, and its record does not mention that timeline."""
    async with create_environment(2) as env:
        survivor, loser = env.nodes
        await env.promote(survivor)
        await survivor.query("create table r (n int primary key)")
        await loser.start_standby()
        await env.wait_for_sync_standby(survivor, loser)
        # The node has recorded that its clone is complete.
        await env.wait_until(
            lambda: control_data.read_marker(loser.cluster).note is control_data.ReplicaMarkerKind.NONE
        )
        await loser.power_off()
        await survivor.query("insert into r values (0)", timeout=60)  # The survivor drops its standby.
        await survivor.detach()
        wal, tablespace = loser.directory / "wal", loser.directory / "space"
        (loser.data / "pg_wal").rename(wal)
        (loser.data / "pg_wal").symlink_to(wal)
        tablespace.mkdir()
        shutil.chown(tablespace, "postgres")
        survivor_state = env.store.record, env.store.node, env.store.epoch
        env.store.record = replace(env.store.record, number=100).force_primary(loser.name)
        await env.promote(loser)
        began = int(time.time())
        await loser.query(f"create tablespace own location '{tablespace}'")
        await loser.query("create table orders tablespace own as select generate_series(1, 100)")
        await loser.stop()
        env.store.record, env.store.node, env.store.epoch = survivor_state
        await survivor.restart_agent()
        await rejoin(loser)
        assert await loser.query_value("select to_regclass('orders')") is None
        assert await query_data_dir(only_entry(loser).location / "data", "select count(*) from orders") == "100"
        (diverged,) = loser.quarantine.divergences.entries()
        assert (diverged.commits >= 2, began <= diverged.since <= diverged.found) == (True, True)
        await survivor.query("insert into r values (1)")
        await env.wait_for_sync_standby(survivor, loser)


async def test_commits_lost_in_a_forced_failover_are_quarantined_on_every_replica(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first attempt finds no free space and must leave the data untouched."""
    primary, sync_standby, async_standby = env.primary, env.sync_standby, env.async_standby
    await async_standby.power_off()
    await primary.query("insert into r values (1)")
    for node in (primary, sync_standby):
        await node.power_off()
    # The first choice, n9, did not start.
    env.store.record = env.store.record.force_primary("n9").force_primary(async_standby.name)
    await env.promote(async_standby)
    with monkeypatch.context() as patch:
        patch.setattr(
            "hasys.config.state.quarantine.shutil",
            SimpleNamespace(disk_usage=lambda _: SimpleNamespace(total=0, free=0)),
        )
        await primary.start_standby()
        await env.wait_until(lambda: primary.state is ReplicaState.BROKEN)
        assert has_message(primary.replica.status.message, "quarantine_store.no_space")
    for node in (sync_standby, primary):
        await rejoin(node)
        assert await node.rows() == []
        assert await query_data_dir(only_entry(node).location / "data", ROWS_QUERY) == "1"
        assert "CommitsDropped" not in dict(node.events)
    assert [len(node.quarantine.divergences.entries()) for node in (primary, sync_standby)] == [1, 0]


async def test_user_is_not_asked_about_commits_that_were_waiting_for_the_new_primary(env: Environment) -> None:
    """After an override, the whole database is kept, because the new primary cannot tell that they were waiting."""
    former, successor = env.primary, env.sync_standby
    await env.wait_until(lambda: successor.name in control_data.read_marker(former.cluster).followers)
    with former.paused("walsender"):
        former.partitioned = True
        with pytest.raises(QueryFailed):
            await former.query("insert into r values (1)", timeout=2)
        await former.power_off()
    former.partitioned = False
    env.store.record = replace(env.store.record, number=env.store.record.number + 100)
    await env.promote(successor)
    await rejoin(former)
    assert await query_data_dir(only_entry(former).location / "data", ROWS_QUERY) == "1"
    assert not former.quarantine.divergences.entries()


async def test_diverged_standby_is_not_reported_as_following_while_the_primary_refuses_it(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The WAL receiver of such a standby streams the old timeline again and again, and every poll may catch it."""
    primary, sync_standby, async_standby = env.primary, env.sync_standby, env.async_standby
    await async_standby.power_off()
    await primary.query("insert into r values (1)")
    for node in (primary, sync_standby):
        await node.power_off()
    env.store.record = env.store.record.force_primary("n9").force_primary(async_standby.name)
    await env.promote(async_standby)
    assert "r.status = 'streaming'" in standby._STANDBY_STATUS_QUERY
    monkeypatch.setattr(
        standby, "_STANDBY_STATUS_QUERY", standby._STANDBY_STATUS_QUERY.replace("r.status = 'streaming'", "true")
    )
    sync_standby.clear_history()
    await rejoin(sync_standby)
    assert ReplicaState.REWINDING in sync_standby.states
    assert await sync_standby.rows() == []


async def _first_confirmed_position(primary: Node) -> int:
    """Sample inside the server, because each connection of a diverged standby lasts only some milliseconds."""
    function = f"""
        create function pg_temp.confirmed() returns bigint language plpgsql as $$
        declare confirmed bigint;
        begin
          loop
            perform pg_stat_clear_snapshot();
            select max(flushed) into confirmed from ({synchronous_standby_names._STANDBYS_QUERY}) standbys;
            if confirmed > 0 then return confirmed; end if;
          end loop;
        end $$"""
    async with primary.connect() as connection:
        await connection.execute("set synchronous_commit = local; set statement_timeout = '60s'")
        await connection.execute(function)
        return await connection.fetchval("select pg_temp.confirmed()")


async def test_the_wal_of_a_diverged_standby_does_not_count_as_confirmation(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The standby reports its position on the old timeline, which is ahead of everything on the new one."""
    primary, sync_standby, async_standby = env.primary, env.sync_standby, env.async_standby
    # A standby requests WAL from the start of its last segment. The server refuses at once, and the standby reports no
    # position, unless that segment also contains the fork. So the diverged WAL goes at the start of a new segment.
    await primary.query("select pg_switch_wal()")
    await primary.query("insert into r values (0)")
    shared = await primary.query_value("select (pg_current_wal_flush_lsn() - '0/0')::bigint")
    await env.wait_until(lambda: async_standby.replica.status.position >= shared)
    await async_standby.power_off()
    await primary.query("insert into r select generate_series(1, 2000)")
    for node in (primary, sync_standby):
        await node.power_off()
    env.store.record = env.store.record.force_primary("n9").force_primary(async_standby.name)
    await env.promote(async_standby)
    min_position = env.store.record.floor
    monkeypatch.setattr(standby, "is_ancestor", lambda *_: True)  # The standby keeps trying to stream.
    await sync_standby.start_standby()
    position = await _first_confirmed_position(async_standby)
    await sync_standby.power_off()
    assert position < min_position


async def test_switchover_and_failover_without_diverged_commits_quarantine_nothing(env: Environment) -> None:
    first, second = env.primary, env.sync_standby
    await first.query("insert into r values (1)")
    await first.stop()
    await env.promote(second)
    await rejoin(first)
    await env.wait_for_sync_standby(second)
    successor = env.sync_standby
    await second.power_off()
    await env.promote(successor)
    await rejoin(second)
    assert [node.quarantine.entries() for node in env.nodes] == [[], [], []]


async def test_ordinary_failover_quarantines_only_wal_that_a_backup_can_replay(env: Environment) -> None:
    """No file shows that a session had turned ``synchronous_commit`` off."""
    primary, backup = env.primary, env.primary.directory / "backup"
    source = ["-h", str(primary.cluster.socket_dir), "-p", str(PORT), "-U", "hasys"]
    primary.cluster.hba.write_text(f"local replication all trust\n{primary.cluster.hba.read_text()}")
    await primary.query("select pg_reload_conf()")
    await anyio.run_process([*AS_POSTGRES, str(BIN_DIR / "pg_basebackup"), *source, "-D", str(backup), "-Ncfast"])
    await primary.query("insert into r values (1)")
    timeline = env.store.record.line
    await fail_over_after(env, "set synchronous_commit = local", "insert into r values (2)")
    await rejoin(primary)
    location = only_entry(primary).location
    assert sorted(path.name for path in location.iterdir()) == ["README", "wal"]
    (backup / "recovery.signal").touch()
    (backup / "pg_hba.conf").write_text("local all all trust\n")
    (backup / "postgresql.conf").write_text(
        f"restore_command = 'cp {location}/wal/%f %p || cp {primary.data}/pg_wal/%f %p'\n"
        f"recovery_target_timeline = '{timeline}'\nlisten_addresses = ''\nhot_standby = off\n"
        "max_prepared_transactions = 4\n"
    )
    assert await query_data_dir(backup, ROWS_QUERY) == "1,2"
    shutil.rmtree(backup)


@pytest.mark.deep
async def test_failover_quarantines_the_database_when_a_role_commits_asynchronously(
    env: Environment,
) -> None:
    await env.primary.query("alter role postgres set synchronous_commit = local")
    former = await fail_over_after(env, "insert into r values (1)")
    await rejoin(former)
    await env.primary.query("alter role postgres reset synchronous_commit")
    assert await query_data_dir(only_entry(former).location / "data", ROWS_QUERY) == "1"


@pytest.mark.deep
async def test_without_pg_waldump_a_former_primary_rejoins_and_keeps_its_wal(env: Environment) -> None:
    former = await fail_over_after(env, "set synchronous_commit = local", "insert into r values (1)")
    with replaced_program(former, "pg_waldump", None):
        await rejoin(former)
    assert list(only_entry(former).location.glob("wal/" + "?" * 24))


@pytest.mark.deep
async def test_manually_promoted_standby_is_quarantined_once_when_the_clone_fails_twice(env: Environment) -> None:
    async_standby = env.async_standby
    await async_standby.detach()
    await async_standby.query("select pg_promote()")
    async with async_standby.connect() as client:
        await client.execute("set synchronous_commit = local; insert into r values (7)")
    await async_standby.stop()
    tries = async_standby.directory / "tries"
    fails_twice = f'echo >>{tries}; [ $(wc -l <{tries}) -gt 2 ] && exec {BIN_DIR}/pg_basebackup "$@"'
    with replaced_program(async_standby, "pg_basebackup", fails_twice):
        await rejoin(async_standby)
    assert await query_data_dir(only_entry(async_standby).location / "data", ROWS_QUERY) == "7"


@pytest.mark.deep
async def test_a_file_that_a_user_left_in_the_data_directory_survives_a_rewind(env: Environment) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    (primary.data / "dump.sql").write_text("the only copy")
    (primary.data / "pg_archive").mkdir()
    (primary.data / "pg_archive/segment").write_text("archived")
    for path in (primary.data / "pg_archive", primary.data / "pg_archive/segment"):
        shutil.chown(path, primary.cluster.user)
    await primary.power_off()
    await env.promote(sync_standby)
    await rejoin(primary)
    assert (only_entry(primary).location / "files/dump.sql").read_text() == "the only copy"
    assert (only_entry(primary).location / "files/pg_archive/segment").read_text() == "archived"


@pytest.mark.deep
async def test_power_loss_during_a_clone_preserves_settings_in_the_data_directory() -> None:
    async with create_environment(2, plain=True) as env:
        first, second = env.nodes
        with (second.data / "postgresql.conf").open("a") as file:
            file.write("work_mem = 7MB\n")
        await env.promote(first)
        with replaced_program(second, "pg_basebackup", "exec sleep 600"):
            await second.start_standby()
            await env.wait_until(lambda: bool(second.send_signal(0, "sleep")))
            await second.power_off()
        second.discover_cluster()
        await rejoin(second)
        assert await second.query_value("select current_setting('work_mem')") == "7MB"
        assert second.quarantine.entries() == [], "a cluster that initdb has just created holds nothing"


async def test_commits_are_counted_although_pg_wal_has_preallocated_segments() -> None:
    """Without a file name, pg_waldump takes the segment size from any file, and fails on one that is all zeros."""
    async with create_environment(1) as env:
        cluster, size = env.nodes[0].cluster, 1 << 20
        control = control_data.read_control(cluster)
        assert control is not None
        for number in range(0x100, 0x140):
            (cluster.data / f"pg_wal/00000001{0:08X}{number:08X}").write_bytes(bytes(8192))
        start = control.checkpoint - control.checkpoint % size
        assert divergence.count_commits(cluster, control, [divergence.WalSpan(1, control.checkpoint)], size) == 0
        assert divergence.count_commits(cluster, control, [divergence.WalSpan(1, control.checkpoint + 4096)], size) == 0
        assert divergence.count_commits(cluster, control, [divergence.WalSpan(1, start, control.checkpoint)], size)


async def test_diverged_commits_are_preserved_without_room_for_a_whole_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    """One change precedes the last checkpoint, and one updates a row whose large value is in older pages."""
    monkeypatch.setattr(partial_copy, "MIN_TABLE_BYTES", 0)
    async with start_cluster() as env:
        for statement in (
            "create role hasty",
            "alter role hasty set synchronous_commit = off",
            "create table big (n int primary key, note text, body text)",
            "alter table big alter body set storage external",
            "insert into big select n, 'old', repeat('x', 1000) from generate_series(1, 60000) n",
            "update big set body = repeat('y', 100000) where n = 30000",
            "checkpoint",
            "insert into r values (0)",
        ):
            await env.primary.query(statement, timeout=60)
        changes = (
            "insert into big values (0, 'new', 'z')",
            "checkpoint",
            "update big set note = 'new' where n = 30000",
        )
        former = await fail_over_after(env, "set synchronous_commit = local", *changes)
        space = SimpleNamespace(total=0, free=45 << 20)
        monkeypatch.setattr("hasys.config.state.quarantine.shutil", SimpleNamespace(disk_usage=lambda _: space))
        await rejoin(former)
        assert ReplicaState.COPYING not in former.states
        data = only_entry(former).location / "data"
        assert disk_usage(data) < space.free
        query = "select n, length(body || '') from big where note = 'new' order by n"
        with pytest.raises(CalledProcessError) as refusal:
            await query_data_dir(data, query)
        assert b"invalid page" in refusal.value.stderr
        assert await query_data_dir(data, f"set zero_damaged_pages = on; {query}") == "0|1\n30000|100000"
