"""Test failovers and changes of mode with a quorum of standbys and with asynchronous standbys."""

import signal
from collections.abc import AsyncIterator

import anyio
import pytest

from hasys.model.database_replica_record import StandbySet
from hasys.model.errors import Refused
from hasys.resources.postgresql import failover_catch_up
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.v1 import objects_pb2 as pb
from tests.integration.postgresql.kernel.environment import BackgroundWrite, Environment, Node, create_environment
from tests.integration.postgresql.kernel.quarantine_helpers import clear_quarantine, only_entry
from tests.proofs import proves
from tests.support.messages import has_message

pytestmark = [proves("K3"), pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]
QUORUM, ASYNCHRONOUS = pb.PostgreSQLSpec.Quorum, pb.PostgreSQLSpec.Asynchronous


@pytest.fixture
async def env(env: Environment) -> AsyncIterator[Environment]:
    yield env
    env.spec.Clear()


async def set_mode(env: Environment, mode: pb.PostgreSQLSpec.Replication.ValueType) -> list[Node]:
    """Change the mode, wait until the server enforces it for all standbys, and return them."""
    env.spec.replication = mode
    primary, standbys = env.primary, [node for node in env.nodes if node is not env.primary]
    expected = StandbySet(tuple(node.name for node in standbys), len(env.nodes) // 2 if mode == QUORUM else 0)
    await env.wait_until(
        lambda: (
            env.store.record.standby_set == expected
            and primary.replica.status.sync_standby == ", ".join(expected.names)
        )
    )
    return standbys


async def wait_for_rows(node: Node, rows: list[int]) -> None:
    with anyio.fail_after(30):
        while await node.rows() != rows:  # noqa: ASYNC110
            await anyio.sleep(0.01)


async def test_quorum_failover_fetches_the_commits_that_only_the_other_standby_has(env: Environment) -> None:
    primary, (behind, ahead) = env.primary, await set_mode(env, QUORUM)
    behind.send_signal(signal.SIGSTOP)
    for row in range(3):
        await primary.query("insert into r values ($1)", row)
    # The WAL then ends at the boundary of a segment, unless the background writer adds its periodic record.
    segment = await primary.query_value("select (pg_switch_wal() - '0/0')::bigint - 1") // 2**20
    await env.wait_until(lambda: ahead.replica.status.position // 2**20 > segment)
    await primary.power_off()
    await behind.power_off()  # This discards the WAL in its socket.
    await ahead.power_off()  # A standby that has restarted knows its position only from its files.
    await ahead.start_standby()
    await env.promote(behind)
    assert await behind.rows() == [0, 1, 2]
    await primary.start_standby()
    await set_mode(env, QUORUM)


@pytest.mark.deep
async def test_quorum_failover_waits_for_a_standby_that_may_have_newer_commits(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failover_catch_up, "TIMEOUT_SECONDS", 1)
    primary, (first, second) = env.primary, await set_mode(env, QUORUM)
    await primary.power_off()
    await second.power_off()
    await first.start_primary()
    await env.wait_until(lambda: bool(first.exits))
    assert has_message(str(first.exits[0]), "postgresql.waiting_for_standbys", names=second.name)
    assert env.store.record.primary == primary.name
    await first.start_standby()
    await env.promote(primary)
    await env.wait_for_sync_standby(primary, first)


@pytest.mark.deep
async def test_former_primary_of_a_quorum_acknowledges_nothing_after_the_failover(env: Environment) -> None:
    primary, (first, _) = env.primary, await set_mode(env, QUORUM)
    primary.partitioned = True
    env.store.rejects_promotions = True  # Until then, the other standby has no new primary to follow.
    await first.start_primary()
    await env.wait_until(lambda: first.state is ReplicaState.PROMOTING)
    write = BackgroundWrite(primary, 1)
    await env.wait_until(lambda: primary.replica.status.commits_waiting_since is not None)
    assert write.confirmed is None
    env.store.rejects_promotions = False
    await env.wait_until(lambda: first.state is ReplicaState.PRIMARY)
    await primary.power_off()
    primary.partitioned = False


async def test_asynchronous_failover_reports_the_loss_and_quarantines_the_lost_commits(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    # On a busy machine, the restarted standby needs longer to answer than a failover normally waits.
    monkeypatch.setattr(failover_catch_up, "OPTIONAL_SECONDS", failover_catch_up.TIMEOUT_SECONDS)
    primary, (first, second) = env.primary, await set_mode(env, ASYNCHRONOUS)
    clear_quarantine(primary)
    await first.power_off()
    await primary.query("insert into r values (1)")
    await primary.query("select pg_switch_wal()")  # A lag of a whole segment is no reason to refuse the failover.
    await wait_for_rows(second, [1])
    await second.power_off()
    await primary.query("insert into r values (2)")
    await primary.power_off()
    await second.start_standby()
    await env.wait_for_table(second)
    await env.promote(first)
    assert await first.rows() == [1]
    assert has_message(
        dict(first.events)["AsynchronousFailover"], "postgresql.asynchronous_failover", node=primary.name
    )
    await primary.start_standby()
    await set_mode(env, ASYNCHRONOUS)
    assert has_message(only_entry(primary).origin.reason, "postgresql.quarantine_visible_commits", count=1)
    clear_quarantine(primary)


@pytest.mark.deep
async def test_asynchronous_standby_beyond_the_maximum_lag_cannot_take_over(env: Environment) -> None:
    env.spec.max_lag.FromSeconds(2)
    primary, (first, second) = env.primary, await set_mode(env, ASYNCHRONOUS)
    with first.paused():
        await primary.query("insert into r values (1)")
        await env.wait_until(lambda: env.store.record.standbys == (second.name,))
        with pytest.raises(Refused):
            await first.start_primary()
        await env.wait_until(lambda: primary.replica.details.merged().standbys[first.name].time.seconds >= 2)
    await set_mode(env, ASYNCHRONOUS)


@pytest.mark.deep
async def test_quorum_of_five_servers_survives_the_loss_of_two() -> None:
    async with create_environment(5) as env:
        await env.settle()
        primary, (first, second, *_) = env.primary, await set_mode(env, QUORUM)
        assert await primary.query_value("show synchronous_standby_names") == 'ANY 2 ("n2", "n3", "n4", "n5")'
        first.send_signal(signal.SIGSTOP)
        await primary.query("insert into r values (1)")
        for node in (primary, first, second):
            await node.power_off()
        await env.promote(first)
        assert await first.rows() == [1]
