"""Test which replicas may be promoted or restarted while they still have the marker of a clone or a rewind.

The primary selects its synchronous standby from ``pg_stat_replication``, so it can do that before the standby's agent
has removed the marker. A power loss at that moment leaves the marker on a replica that was reported to be in sync.
"""

from collections.abc import AsyncIterator
from typing import Any

import anyio
import pytest

from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.control_data import ReplicaMarkerKind
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.last_replayed_commit_time import is_consistent_replica
from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.standby import StandbyRole
from tests.integration.postgresql.kernel.environment import SKIP_REASON, Environment, Node, create_environment
from tests.integration.postgresql.kernel.slot_helpers import wait_for_query
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]


@pytest.fixture(autouse=True)
def keep_markers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Prevent every standby from removing its marker, as if the power always failed just before."""

    async def keep_marker(self: StandbyRole) -> None:
        pass

    monkeypatch.setattr(StandbyRole, "_clear_marker", keep_marker)


@pytest.fixture
async def pair() -> AsyncIterator[Environment]:
    """Yield two nodes that do not run yet."""
    async with create_environment(2) as env:
        yield env


async def force_promotion(env: Environment, node: Node) -> None:
    """Do what ``failover --force --accept-loss`` does, and wait until the promotion has succeeded or failed."""
    env.store.record = env.store.record.force_primary(node.name)
    node.clear_history()
    await node.start_primary()
    await env.wait_until(lambda: node.state is ReplicaState.PRIMARY or bool(node.exits))


@pytest.mark.parametrize("kind", [ReplicaMarkerKind.COPYING, ReplicaMarkerKind.REWINDING])
async def test_replica_that_was_in_sync_can_be_promoted_with_accepted_loss(
    pair: Environment, kind: ReplicaMarkerKind
) -> None:
    await pair.settle()
    primary, standby = pair.nodes
    if kind is ReplicaMarkerKind.REWINDING:
        await primary.power_off()
        primary, standby = standby, primary
        await pair.promote(primary)
        await standby.start_standby()
        await pair.wait_for_sync_standby(primary, standby)
    await primary.query("insert into r values (1)")
    await standby.power_off()
    await primary.query("insert into r values (2)")  # The commit returns once the standby has been dropped.
    await primary.power_off()
    assert control_data.read_marker(standby.cluster).note is kind
    is_forecast_consistent = is_consistent_replica(standby.cluster, pair.store.record.system)

    await force_promotion(pair, standby)

    assert standby.exits == []
    assert await standby.rows() == [1]
    assert is_forecast_consistent


@pytest.mark.parametrize("kind", [ReplicaMarkerKind.COPYING, ReplicaMarkerKind.REWINDING])
async def test_replica_that_was_shut_down_cleanly_is_not_cloned_again(
    pair: Environment, kind: ReplicaMarkerKind
) -> None:
    await pair.settle()
    primary, standby = pair.nodes
    if kind is ReplicaMarkerKind.REWINDING:
        await primary.power_off()
        primary, standby = standby, primary
        await pair.promote(primary)
        await standby.start_standby()
        await pair.wait_for_sync_standby(primary, standby)
    await standby.stop()
    assert control_data.read_marker(standby.cluster).note is kind
    await primary.query("insert into r values (1)")  # The commit returns once the standby has been dropped.
    standby.clear_history()

    await standby.start_standby()
    await pair.wait_until(lambda: standby.state is ReplicaState.IN_SYNC)

    assert {ReplicaState.COPYING, ReplicaState.REWINDING}.isdisjoint(standby.states)
    await primary.query("insert into r values (2)")
    await wait_for_query(standby, "select count(*) = 2 from r")


@pytest.mark.parametrize("is_clean_shutdown", [False, pytest.param(True, marks=pytest.mark.deep)])
async def test_commits_of_a_replica_that_was_in_sync_are_quarantined_before_it_is_cloned_again(
    is_clean_shutdown: bool,
) -> None:
    async with create_environment(3) as env:
        await env.settle()
        primary, newer, stale = env.primary, env.sync_standby, env.async_standby
        await stale.power_off()
        await primary.query("insert into r values (1)")
        if is_clean_shutdown:
            await wait_for_query(newer, "select count(*) = 1 from r")
        await (newer.stop() if is_clean_shutdown else newer.power_off())
        await primary.power_off()
        await force_promotion(env, stale)
        assert stale.exits == []

        await newer.start_standby()
        await env.wait_for_sync_standby(stale, newer)

        assert newer.quarantine.entries()


@pytest.mark.parametrize("has_tool_returned", [False, True])
async def test_clone_that_never_started_is_not_promoted(
    pair: Environment, monkeypatch: pytest.MonkeyPatch, has_tool_returned: bool
) -> None:
    primary, standby = pair.nodes
    await pair.promote(primary)
    reached, run_tool = anyio.Event(), PostgresServer.run_tool

    async def hang(*args: object) -> None:
        reached.set()
        await anyio.sleep_forever()

    async def hang_in_tool(self: PostgresServer, tool: str, *args: str, **options: Any) -> None:
        await run_tool(self, tool, *args, **options)
        (standby.data / "backup_label").unlink()  # Only the marker is left to show that files may be missing.
        await hang()

    with monkeypatch.context() as patch:
        if has_tool_returned:
            patch.setattr(StandbyRole, "_start_standby_server", hang)
        else:
            patch.setattr(PostgresServer, "run_tool", hang_in_tool)
        await standby.start_standby()
        await pair.wait_until(reached.is_set)
        await standby.power_off()
    await primary.power_off()
    assert not is_consistent_replica(standby.cluster, pair.store.record.system)

    await force_promotion(pair, standby)

    assert standby.state is ReplicaState.BROKEN
    assert has_message(standby.replica.status.message, "postgresql.data_incomplete", tool="pg_basebackup")
    assert standby.replica.details.merged().incomplete
