"""Test that every replica that is eligible to take over has every acknowledged commit."""

import signal
from dataclasses import replace

import anyio
import pytest

from hasys.resources.postgresql import replication_decisions, synchronous_replication
from hasys.resources.postgresql.control_data import format_lsn
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.settings import BLOCK_COMMITS
from tests.integration.postgresql.kernel.environment import BIN_DIR, BackgroundWrite, Environment, Node
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]


async def test_no_standby_becomes_synchronous_while_a_busy_checkpointer_lets_commits_pass(env: Environment) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    await env.run_primary_alone()
    await primary.query("insert into r values (-1)")
    await env.wait_until(
        lambda: primary.replica.status.position > env.store.record.floor, description="it looks for a partner"
    )
    with primary.paused("checkpointer"):
        await sync_standby.start_standby()
        await env.wait_until(lambda: BLOCK_COMMITS in primary.managed_settings())
        for row in range(60):
            await primary.query("insert into r values ($1)", row)
            assert not env.store.record.partner
    await env.wait_for_sync_standby(primary, sync_standby)


@pytest.mark.deep
async def test_commit_whose_client_stopped_waiting_is_reported(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A driver's timeout cancels the query, but the transaction is committed anyway and visible to others."""
    monkeypatch.setattr(replication_decisions, "STALL_TIMEOUT_SECONDS", 60)  # Do not drop the standby meanwhile.
    primary = env.primary
    with env.sync_standby.paused():
        async with primary.connect() as client:
            with pytest.raises(TimeoutError):
                await client.execute("insert into r values (1)", timeout=3)
            await client.execute("select")  # The cancellation has completed after this.
        await env.wait_until(lambda: "CommitUnconfirmed" in dict(primary.events))
        assert await primary.rows() == [1]


async def test_sync_standby_must_rejoin_after_a_primary_crash_before_it_can_take_over(env: Environment) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    with sync_standby.paused():
        write = BackgroundWrite(primary, 1)
        await env.wait_until(lambda: bool(primary.send_signal(signal.SIGKILL, "waiting for")))
        await env.wait_until(lambda: ReplicaState.CRASHED in primary.states)
        await env.wait_until(lambda: primary.state is ReplicaState.PRIMARY)
        assert await primary.rows() == [1]
        assert not env.store.record.partner or env.store.record.partner != sync_standby.name
    assert write.confirmed is False


async def test_async_standby_never_acknowledges_for_the_sync_standby(env: Environment) -> None:
    async_standby = env.async_standby
    with env.sync_standby.paused():
        write = BackgroundWrite(env.primary, 1)
        while not await async_standby.rows():
            assert write.confirmed is None
        assert write.confirmed is None


async def test_waiting_commit_returns_when_another_standby_becomes_synchronous(env: Environment) -> None:
    async_standby = env.async_standby
    with env.sync_standby.paused():
        write = BackgroundWrite(env.primary, 1)
        await env.wait_until(lambda: write.confirmed is True)
        await env.wait_until(lambda: env.store.record.partner == async_standby.name)
    assert "contains errors" not in env.primary.log_tail()  # Logged for settings that need a restart.


async def test_deposed_primary_acknowledges_no_commit_and_drops_no_standby(env: Environment) -> None:
    primary, sync_standby = env.primary, env.sync_standby
    primary.partitioned = True
    await sync_standby.start_primary()
    primary.partitioned = False
    await env.wait_until(lambda: sync_standby.state is ReplicaState.PRIMARY)
    write = BackgroundWrite(primary, 1)
    await env.wait_until(lambda: "does not run the group" in primary.replica.status.message)
    assert write.confirmed is None
    assert env.store.record.primary == sync_standby.name
    await primary.power_off()
    await primary.start_standby()
    await env.wait_until(lambda: primary.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC))
    assert await primary.rows() == []


async def test_commit_wait_begins_and_ends_while_the_store_is_unavailable(env: Environment) -> None:
    primary = env.primary
    primary.partitioned = True
    try:
        with env.sync_standby.paused():
            write = BackgroundWrite(primary, 1)
            await env.wait_until(lambda: primary.replica.status.commits_waiting_since is not None)
            assert (primary.state, write.confirmed) == (ReplicaState.PRIMARY, None)
        await env.wait_until(lambda: write.confirmed is True and primary.replica.status.commits_waiting_since is None)
    finally:
        primary.partitioned = False
    await env.wait_until(lambda: "PartnerJoined" in dict(primary.events))


async def test_commit_wait_is_dated_from_before_an_agent_restart(env: Environment) -> None:
    primary = env.primary
    with env.sync_standby.paused():
        primary.partitioned = True  # This keeps the first agent from dropping the standby.
        try:
            began, write = anyio.current_time(), BackgroundWrite(primary, 1)
            await env.wait_until(lambda: primary.replica.status.commits_waiting_since is not None)
            restarted = anyio.current_time()
            await primary.restart_agent()
            await env.wait_until(lambda: primary.replica.status.commits_waiting_since is not None)
            assert began <= (primary.replica.status.commits_waiting_since or 0) < restarted - 1
        finally:
            primary.partitioned = False
        await env.wait_until(lambda: write.confirmed is True and primary.replica.status.commits_waiting_since is None)
        await env.wait_until(lambda: "PartnerJoined" in dict(primary.events))


async def test_commits_wait_for_a_second_replica_as_soon_as_one_is_required(env: Environment) -> None:
    """The manifest changes while only one replica is left."""
    primary, async_standby = env.primary, env.async_standby
    await env.run_primary_alone()
    await primary.restart_agent(allow_alone=False)
    await env.wait_until(lambda: has_message(primary.replica.status.message, "postgresql.commits_wait_for_any_standby"))
    write = BackgroundWrite(primary, 1)
    await env.wait_until(lambda: bool(primary.send_signal(0, "waiting for")))
    await async_standby.start_standby()
    await env.wait_until(lambda: write.confirmed is True)


async def test_sync_standby_is_replaced_when_its_node_leaves_the_group(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Later commits may not wait for that standby, so it must no longer be eligible to take over."""
    primary, sync_standby, async_standby = env.primary, env.sync_standby, env.async_standby
    monkeypatch.setattr(
        primary, "peers", lambda: [peer for peer in Node.peers(primary) if peer.name != sync_standby.name]
    )
    await primary.restart_agent()
    await env.wait_for_sync_standby(primary, async_standby)


@pytest.mark.deep
async def test_remote_sync_standby_is_replaced_by_a_local_one(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise every commit would wait for the WAN link, and no node could take over automatically."""
    primary, sync_standby = env.primary, env.sync_standby
    peers = [replace(peer, is_remote=peer.name == sync_standby.name) for peer in primary.peers()]
    monkeypatch.setattr(primary, "peers", lambda: peers)
    await primary.restart_agent()
    await env.wait_for_sync_standby(primary, env.async_standby)


async def test_recorded_minimum_position_is_never_inside_a_wal_record(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A partly flushed record is gone after a power loss, so no replica could reach a position inside it."""
    monkeypatch.setattr(synchronous_replication, "POSITION_UPDATE_SECONDS", 0)
    primary = env.primary
    env.store.history.clear()
    for row in range(12):
        write = BackgroundWrite(primary, row, "select pg_logical_emit_message(true, '', repeat('x', 9000000))")
        await env.wait_until(lambda write=write: write.confirmed is not None)
    positions = {format_lsn(record.floor) for record in env.store.history}
    assert len(positions) > 1
    wal_dir, timeline = str(primary.data / "pg_wal"), str(env.store.record.line)
    for position in positions:
        argv = [str(BIN_DIR / "pg_waldump"), "-p", wal_dir, "-t", timeline, "-n", "1", "-s", position]
        result = await anyio.run_process(argv, check=False)
        assert b"skipping over" not in result.stdout


@pytest.mark.deep
async def test_repeatedly_hanging_sync_standby_is_readmitted_with_growing_backoff(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As with a full disk, the standby connects, reports that it has caught up, and then accepts nothing more."""
    monkeypatch.setattr(synchronous_replication, "MIN_BACKOFF_SECONDS", 0.5)
    monkeypatch.setattr(synchronous_replication, "MAX_BACKOFF_SECONDS", 300)
    primary, sync_standby, async_standby = env.primary, env.sync_standby, env.async_standby
    await async_standby.power_off()
    absences = []
    for row in range(3):
        await env.wait_for_sync_standby(primary, sync_standby)
        with sync_standby.paused():
            write = BackgroundWrite(primary, row)
            await env.wait_until(lambda: not env.store.record.partner)
            dropped = anyio.current_time()
            await env.wait_until(lambda write=write: write.confirmed is True)
        await env.wait_for_sync_standby(primary, sync_standby)
        absences.append(anyio.current_time() - dropped)
    assert (
        absences[-1] > 3 * synchronous_replication.MIN_BACKOFF_SECONDS
    )  # A busy machine can only lengthen these times.
    await async_standby.start_standby()
