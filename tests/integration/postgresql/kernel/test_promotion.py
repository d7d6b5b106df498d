"""Test that a promoted or restarted primary has every acknowledged commit, starts promptly and gets a new timeline."""

import shutil
from contextlib import closing

import anyio
import pytest

from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.sql_session import Session
from hasys.resources.postgresql.torn_wal_detection import is_torn
from tests.integration.postgresql.kernel.environment import BackgroundWrite, Environment, Node
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]


async def test_new_primary_accepts_commits_before_its_first_checkpoint_ends(env: Environment) -> None:
    """If the checkpoint were requested first, it would delay the setting that lets commits return."""
    primary, sync_standby, logs = env.primary, env.sync_standby, []
    sync_standby.on_state = lambda state: logs.append((state, sync_standby.log_tail()))
    await primary.power_off()
    await env.promote(sync_standby)
    assert "checkpoint starting: immediate" not in dict(logs)[ReplicaState.PRIMARY]
    await env.wait_until(lambda: "checkpoint starting: immediate" in sync_standby.log_tail())
    await primary.start_standby()


async def test_sync_standby_has_the_new_timeline_after_power_loss_right_after_the_switch(
    env: Environment,
) -> None:
    await env.promote(env.sync_standby)
    await env.wait_for_sync_standby(env.primary)
    primary, sync_standby = env.primary, env.sync_standby
    await primary.query("insert into r select generate_series(1, 50)")
    for node in env.nodes:
        await node.power_off()
    await env.promote(sync_standby)
    assert await sync_standby.rows() == list(range(1, 51))
    await primary.start_standby()


async def test_sync_standby_with_a_torn_wal_record_takes_over_without_it(env: Environment) -> None:
    """During a transaction, a primary sends only full WAL pages, so the last record may continue on an unsent page."""
    primary, sync_standby = env.primary, env.sync_standby
    await primary.query("insert into r values (1)")
    async with primary.connect() as client:
        with anyio.fail_after(60):
            while not await sync_standby.query_value(_HAS_TORN_RECORD_QUERY, await _flush_lsn(primary)):
                await client.execute("begin; select pg_logical_emit_message(true, '', repeat('x', 100000))")
                await anyio.sleep(0.3)  # There is no event for the WAL writer.
        await primary.power_off()
    await env.promote(sync_standby)
    assert await sync_standby.rows() == [1]
    await primary.start_standby()


async def test_complete_unreplayed_wal_record_is_not_considered_torn(env: Environment) -> None:
    primary, timeline = env.primary, env.store.record.line
    begin = await primary.query_value("select (pg_current_wal_insert_lsn() - '0/0')::bigint")
    end = await primary.query_value("select (pg_logical_emit_message(true, '', repeat('x', 100000)) - '0/0')::bigint")
    with closing(Session(primary.cluster)) as session:
        assert [await is_torn(session, begin, received, timeline) for received in (begin + 8, end)] == [True, False]


_HAS_TORN_RECORD_QUERY = """
select pg_last_wal_receive_lsn() = $1::text::pg_lsn and pg_last_wal_receive_lsn() - pg_last_wal_replay_lsn() > 50000
"""


async def _flush_lsn(node: Node) -> str:
    return await node.query_value("select pg_current_wal_flush_lsn()::text")


async def test_no_two_replicas_write_the_same_timeline(env: Environment) -> None:
    """The standby dies after its promotion but before the store records it. Then the old primary continues."""
    primary, sync_standby, before = env.primary, env.sync_standby, env.store.record.line
    await primary.power_off()
    timeline = await env.promote_and_crash(sync_standby)
    await env.promote(primary)
    assert len({before, timeline, env.store.record.line}) == 3
    await sync_standby.start_standby()
    await env.wait_until(lambda: sync_standby.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC))


async def test_replica_can_be_promoted_again_after_an_unrecorded_promotion(env: Environment) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    await primary.query("insert into r values (1)")
    await primary.power_off()
    await env.promote_and_crash(sync_standby)
    await env.promote(sync_standby)
    assert await sync_standby.rows() == [1]
    await primary.start_standby()


@pytest.mark.deep
async def test_long_query_does_not_delay_a_promotion(env: Environment) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(_run_long_query, sync_standby)
        await env.wait_until(
            lambda: bool(sync_standby.send_signal(0, "PgSleep") or sync_standby.send_signal(0, "SELECT"))
        )
        await primary.query("truncate r")
        await primary.power_off()
        with anyio.fail_after(25):  # PostgreSQL alone would wait for 30 s.
            await env.promote(sync_standby)
        tasks.cancel_scope.cancel()
    await primary.start_standby()


async def _run_long_query(node: Node) -> None:
    try:
        await node.query("select pg_sleep(30) from (select count(*) from r) as all_of_it")
    except Exception:  # The query is terminated.
        return


@pytest.mark.deep
async def test_paused_replay_does_not_delay_a_promotion(env: Environment) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    await sync_standby.query("select pg_wal_replay_pause()")
    await primary.query("insert into r values (1)")
    await primary.power_off()
    await env.promote(sync_standby)
    assert await sync_standby.rows() == [1]
    await primary.start_standby()


@pytest.mark.deep
async def test_hung_sync_standby_does_not_delay_the_stop_of_the_primary(env: Environment) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    with sync_standby.paused():
        write = BackgroundWrite(primary, 1)
        await env.wait_until(lambda: bool(primary.send_signal(0, "waiting for")))
        await primary.stop()
    assert "replication timeout" not in primary.log_tail()  # PostgreSQL alone would wait for this timeout.
    assert write.confirmed is False
    await env.promote(primary)


async def test_replica_with_rolled_back_data_is_not_promoted(env: Environment) -> None:
    """Restoring a snapshot of the machine has this effect."""
    primary, sync_standby = env.primary, env.sync_standby
    for node in env.nodes:
        await node.power_off()
    snapshot = sync_standby.data.with_name("kept")
    shutil.copytree(sync_standby.data, snapshot, symlinks=True)
    for file in snapshot.rglob("*"):
        shutil.chown(file, "postgres", "postgres")
    shutil.chown(snapshot, "postgres", "postgres")
    snapshot.chmod(0o700)
    await env.promote(primary)
    await sync_standby.start_standby()
    await env.wait_for_sync_standby(primary, sync_standby)
    await primary.query("insert into r values (1)")
    for node in env.nodes:
        await node.power_off()
    newer = sync_standby.data.with_name("newer")
    sync_standby.data.rename(newer)
    snapshot.rename(sync_standby.data)
    await sync_standby.start_primary()
    await env.wait_until(lambda: sync_standby.state is ReplicaState.BROKEN)
    assert isinstance(sync_standby.exits[-1], PermanentError)
    assert any(
        has_message(str(sync_standby.exits[-1]), code)
        for code in ("postgresql.timeline_not_in_history", "postgresql.wal_ends_early")
    )
    shutil.rmtree(sync_standby.data)
    await sync_standby.start_primary()
    await env.wait_until(lambda: has_message(sync_standby.replica.status.message, "postgresql.no_data"))
    newer.rename(sync_standby.data)
    await env.promote(sync_standby)
    assert await sync_standby.rows() == [1]


async def test_switchover_during_a_large_transaction_keeps_committed_and_prepared_ones(
    env: Environment,
) -> None:
    """The large transaction is aborted. A client can commit the prepared one on the new primary."""
    primary, sync_standby = env.primary, env.sync_standby
    await primary.query("insert into r values (1)")
    async with primary.connect() as client:
        await client.execute("begin; insert into r values (2); prepare transaction 'later'")
    large = BackgroundWrite(primary, 3, "insert into r select generate_series(100, 3000000)")
    await env.wait_until(lambda: bool(primary.send_signal(0, "INSERT")))
    await primary.stop()
    await env.promote(sync_standby)
    assert large.confirmed is False
    await sync_standby.query("commit prepared 'later'")
    assert await sync_standby.rows() == [1, 2]
    await primary.start_standby()
    await env.wait_until(lambda: primary.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC))
    assert await primary.rows() == [1, 2]
