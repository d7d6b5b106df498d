"""Test that no acknowledged commit leaves the service when the disk of a node returns to a snapshot."""

import shutil
from pathlib import Path

import pytest

from hasys.lab.shell import run
from hasys.resources.postgresql import control_data, synchronous_replication
from hasys.resources.postgresql.interfaces import ReplicaState
from tests.integration.postgresql.kernel.divergence import ROWS_QUERY, rejoin
from tests.integration.postgresql.kernel.environment import Environment, Node, create_environment
from tests.integration.postgresql.kernel.quarantine_helpers import clear_quarantine, only_entry, query_data_dir
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]

ROWS = list(range(1, 21))


def take_snapshot(node: Node) -> Path:
    snapshot = node.directory / "snapshot"
    with node.paused():
        run("cp", "-a", str(node.data.parent), str(snapshot))
    return snapshot


async def snapshot_and_write(env: Environment, node: Node) -> Path:
    """Copy the disk of a running node, and then commit ``ROWS``."""
    snapshot = take_snapshot(node)
    for row in ROWS:
        await env.primary.query("insert into r values ($1)", row)
    return snapshot


async def boot_from(snapshot: Path, node: Node) -> None:
    await node.power_off()
    shutil.rmtree(node.data.parent)
    shutil.move(snapshot, node.data.parent)
    shutil.rmtree(node.directory / "run/node/resources")
    node.reset_replica()
    node.replica.context.get_peer_report = lambda name: node.env.reports()[name] if is_managed(node.env, name) else None


def is_managed(env: Environment, name: str) -> bool:
    return any(node.name == name and node.has_role for node in env.nodes)


async def test_reverted_primary_fetches_the_commits_of_its_standby_before_it_serves(env: Environment) -> None:
    primary, standby = env.primary, env.sync_standby
    await boot_from(await snapshot_and_write(env, primary), primary)
    await env.promote(primary)
    assert await primary.rows() == ROWS
    assert "ReplicaReverted" in dict(primary.events)
    await env.wait_for_sync_standby(primary)
    assert not {ReplicaState.REWINDING, ReplicaState.COPYING} & set(standby.states)


async def test_primary_that_has_only_rebooted_is_not_taken_for_reverted(env: Environment) -> None:
    primary = env.primary
    await primary.query("insert into r values (1)")
    await primary.power_off()
    shutil.rmtree(primary.directory / "run/node/resources")
    await env.promote(primary)
    assert await primary.rows() == [1]
    assert "ReplicaReverted" not in dict(primary.events)


async def test_reverted_standby_cedes_to_a_former_primary_whose_server_is_stopped(env: Environment) -> None:
    primary, standby, third = env.primary, env.sync_standby, env.async_standby
    snapshot = await snapshot_and_write(env, standby)
    for node in env.nodes:
        await node.power_off()
    await boot_from(snapshot, standby)
    await primary.start_standby()
    await standby.start_primary()
    await env.wait_until(lambda: standby.state is ReplicaState.BROKEN)
    assert has_message(str(standby.exits[-1]), "postgresql.replica_behind_peer")
    assert (env.store.record.primary, env.store.record.partner) == (primary.name, "")
    await env.promote(primary)
    assert await primary.rows() == ROWS
    for node in (standby, third):
        await node.start_standby()


async def test_reverted_primary_that_returns_after_a_failover_can_take_over_again(env: Environment) -> None:
    """Its WAL ends before the fork even after a crash recovery, so pg_rewind finds nothing to remove."""
    primary, standby = env.primary, env.sync_standby
    snapshot = await snapshot_and_write(env, primary)
    for _ in range(3):
        await primary.query("select pg_switch_wal()")
        await primary.query("update r set n = n")
    await boot_from(snapshot, primary)
    await env.async_standby.power_off()
    await env.promote(standby)
    await primary.start_standby()
    await env.wait_for_sync_standby(standby, primary)
    await standby.power_off()
    await env.promote(primary)
    assert await primary.rows() == ROWS


async def test_standby_that_was_unreachable_keeps_the_commits_that_its_primary_has_lost() -> None:
    async with create_environment(2) as env:
        await env.settle()
        primary, standby = env.primary, env.sync_standby
        snapshot = await snapshot_and_write(env, primary)
        await standby.power_off()
        await boot_from(snapshot, primary)
        await env.promote(primary)
        await standby.start_standby()
        await env.wait_until(lambda: standby.state is ReplicaState.BROKEN)
        assert has_message(str(standby.exits[-1]), "postgresql.primary_lost_commits")
        assert ReplicaState.REWINDING not in standby.states


async def test_user_is_asked_about_commits_that_a_reverted_standby_took_over_without() -> None:
    async with create_environment(2) as env:
        await env.settle()
        clear_quarantine(*env.nodes)
        former, standby = env.primary, env.sync_standby
        snapshot = await snapshot_and_write(env, standby)
        position = await standby.query_value("select (pg_last_wal_receive_lsn() - '0/0')::bigint")
        await env.wait_until(lambda: control_data.read_marker(former.cluster).confirmed >= position)
        await former.power_off()
        await boot_from(snapshot, standby)
        await env.promote(standby)
        await rejoin(former)
        assert await former.rows() == []
        assert await query_data_dir(only_entry(former).location / "data", ROWS_QUERY) == ",".join(map(str, ROWS))
        assert [diverged.commits for diverged in former.quarantine.divergences.entries()] == [len(ROWS)]
        assert "CommitsDropped" not in dict(former.events)


async def test_user_is_asked_about_commits_from_after_the_last_note(monkeypatch: pytest.MonkeyPatch) -> None:
    async with create_environment(2) as env:
        await env.settle()
        clear_quarantine(*env.nodes)
        former, standby = env.primary, env.sync_standby
        snapshot = take_snapshot(standby)
        await former.query("checkpoint")  # It writes WAL without a commit.
        position = await former.query_value("select (pg_current_wal_flush_lsn() - '0/0')::bigint")
        await env.wait_until(lambda: control_data.read_marker(former.cluster).confirmed >= position)
        monkeypatch.setattr(synchronous_replication, "note_confirmed", lambda *_: None)
        await former.query("insert into r values (1)")
        await former.power_off()
        await boot_from(snapshot, standby)
        await env.promote(standby)
        await rejoin(former)
        assert await query_data_dir(only_entry(former).location / "data", ROWS_QUERY) == "1"
        assert [diverged.commits for diverged in former.quarantine.divergences.entries()] == [1]
