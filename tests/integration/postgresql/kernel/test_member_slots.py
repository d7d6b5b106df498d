"""Test that slots retain the WAL of an absent replica, and that they never fill the primary's disk."""

import pytest

from hasys.resources.postgresql import wal_retention
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.slots import primary, standby
from tests.integration.postgresql.kernel.divergence import fail_over_after, rejoin
from tests.integration.postgresql.kernel.environment import SKIP_REASON, Node
from tests.integration.postgresql.kernel.slot_helpers import move, slot_names, start_cluster, wait_for_query
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]

NO_OTHER_RETENTION = "wal_keep_size = 0\nmax_slot_wal_keep_size = -1\nmin_wal_size = 2MB"
IS_ACTIVE = "select active from pg_replication_slots where slot_name = $1"


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(primary, "CHECK_SECONDS", 0.1)
    monkeypatch.setattr(standby, "CHECK_SECONDS", 0.1)
    monkeypatch.setattr(standby, "SYNC_SECONDS", 0.5)


async def write_and_recycle_wal(node: Node) -> None:
    for _ in range(2):
        await node.query("select pg_logical_emit_message(true, '', repeat('x', 3000000))")
        await node.query("checkpoint")


async def test_absent_replica_catches_up_from_the_next_primary_without_a_clone() -> None:
    async with start_cluster(3, NO_OTHER_RETENTION) as env:
        absent, successor = env.async_standby, env.sync_standby
        await wait_for_query(successor, "select count(*) = 2 from pg_replication_slots")
        await absent.power_off()
        await write_and_recycle_wal(env.primary)
        await successor.query("checkpoint")
        await move(env)
        await write_and_recycle_wal(successor)
        await successor.query("insert into r values (1)")
        await absent.start_standby()
        await wait_for_query(absent, "select true from r")
        await wait_for_query(successor, IS_ACTIVE, f"hasys_member_{absent.name}")
        assert ReplicaState.COPYING not in absent.states
        assert len(await slot_names(successor)) == 2


@pytest.mark.deep
async def test_slot_is_dropped_at_the_limit_and_used_again_when_the_replica_is_back(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(wal_retention.WalSpace, "member_slot_limit", 4 << 20)
    async with start_cluster(2, NO_OTHER_RETENTION) as env:
        first, second = env.nodes
        await second.power_off()
        await write_and_recycle_wal(first)
        await env.wait_until(lambda: "WalRetentionEnded" in dict(first.events))
        assert has_message(dict(first.events)["WalRetentionEnded"], "postgresql.member_slot_too_large", node="n2")
        await write_and_recycle_wal(first)
        assert await slot_names(first) == []
        await second.start_standby()
        await env.wait_for_sync_standby(first, second)
        await wait_for_query(first, IS_ACTIVE, "hasys_member_n2")


@pytest.mark.deep
async def test_member_slots_leave_a_slot_for_base_backups() -> None:
    async with start_cluster(2, "max_replication_slots = 1") as env:
        await env.primary.query("insert into r values (1)")
        await move(env, crash=True)
        assert await env.primary.rows() == [1]
        assert await slot_names(env.primary) == []


@pytest.mark.deep
async def test_removing_the_group_leaves_only_the_slots_of_the_user_on_the_primary() -> None:
    async with start_cluster() as env:
        first, second = env.nodes
        await first.query("select from pg_create_physical_replication_slot('backup', true)")
        await wait_for_query(second, "select count(*) = 2 from pg_replication_slots")
        for node in env.nodes:
            await node.stop()
            await node.replica.unmanage(was_primary=node is first)
        assert [[path.name for path in (node.data / "pg_replslot").iterdir()] for node in env.nodes] == [["backup"], []]


@pytest.mark.deep
async def test_slots_of_the_former_primary_do_not_hold_back_vacuum_after_a_switchover() -> None:
    async with start_cluster(3, "hot_standby_feedback = on") as env:
        await wait_for_query(env.primary, "select count(xmin) = 2 from pg_replication_slots")
        await move(env)
        newest = await env.primary.query_value("select txid_current()")
        await wait_for_query(
            env.primary, "select count(*) = 2 from pg_replication_slots where xmin::text::bigint > $1", newest
        )


async def test_rewind_copies_no_old_wal_and_survives_checkpoints_on_both_sides(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wal_retention, "STANDBY_KEEP_BYTES", 0)
    monkeypatch.setattr(standby, "IDLE_SYNC_SECONDS", 0.1)
    oldest, keeps_nothing = (
        "select min(name) from pg_ls_waldir() where name !~ 'history'",
        "current_setting('wal_keep_size') = '0'",
    )
    async with start_cluster(2, "min_wal_size = 2MB") as env:
        old, new = env.primary, env.sync_standby
        await wait_for_query(new, f"select {keeps_nothing}")
        first_segment = await new.query_value(oldest)
        await write_and_recycle_wal(old)
        redo = await old.query_value("select redo_lsn from pg_control_checkpoint()")
        await wait_for_query(new, "select restart_lsn >= $1 from pg_replication_slots", redo)
        await new.query("checkpoint")
        await fail_over_after(env, *["select pg_switch_wal()", "checkpoint"] * 3)
        await wait_for_query(new, f"select not {keeps_nothing}")
        await write_and_recycle_wal(new)
        assert await new.query_value(oldest) > first_segment
        await rejoin(old)
        assert ReplicaState.REWINDING in old.states
        assert ReplicaState.COPYING not in old.states
