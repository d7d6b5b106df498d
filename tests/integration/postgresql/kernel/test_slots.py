"""Test that the user's replication slots survive switchovers and failovers, judged by what their consumers receive."""

from unittest.mock import AsyncMock

import anyio
import pytest

from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.slots import member_slots, primary, standby, takeover
from hasys.resources.postgresql.slots.inventory import COMMENT_SQL
from tests.integration.postgresql.kernel.environment import SKIP_REASON, BackgroundWrite, Environment, Node
from tests.integration.postgresql.kernel.slot_helpers import (
    configure,
    consume,
    move,
    slot_events,
    slot_names,
    start_cluster,
    start_subscriber,
    wait_for_copies,
    wait_for_query,
)
from tests.proofs import proves
from tests.support.databases.postgresql_versions import DEFAULT_VERSION, SUPPORTED_VERSIONS, requires_postgresql
from tests.support.messages import english, has_message

pytestmark = [
    proves("K3"),
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]

CREATE_SLOT = "select from pg_create_logical_replication_slot('changes', 'test_decoding')"
HAS_SLOT = "select true from pg_replication_slots where slot_name = $1 and not temporary"
POSITION = "select coalesce(confirmed_flush_lsn, restart_lsn) from pg_replication_slots where slot_name = $1"


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(primary, "CHECK_SECONDS", 0.1)
    monkeypatch.setattr(standby, "CHECK_SECONDS", 0.1)
    monkeypatch.setattr(standby, "SYNC_SECONDS", 0.5)
    monkeypatch.setattr(standby, "RESTART_DELAY_SECONDS", 3600)


async def wait_for_position(node: Node, slot: str) -> None:
    """Wait until a standby's copy has reached the position of the primary's slot."""
    position = await node.env.primary.query_value(POSITION, slot)
    await wait_for_query(node, f"select ({POSITION}) >= $2", slot, position)


@pytest.mark.parametrize(
    "version",
    [
        pytest.param(
            version, marks=[] if version == DEFAULT_VERSION else [pytest.mark.deep, requires_postgresql(version)]
        )
        for version in SUPPORTED_VERSIONS
    ],
)
async def test_lagging_consumer_misses_nothing_across_a_switchover_and_a_failover(version: int) -> None:
    """The first promotion installs the new slot. The former primary gets its copy when it rejoins."""
    async with start_cluster(version=version) as env:
        first, second = env.nodes
        await first.query(CREATE_SLOT)
        await first.query("select from pg_create_physical_replication_slot('backup', true)")
        oldest = await first.query_value(POSITION, "backup")
        await first.query("insert into r values (1)")
        await wait_for_copies(second, "backup", "changes")
        await move(env)
        await second.query("insert into r values (2)")
        await wait_for_query(first, HAS_SLOT, "backup")  # A physical slot is copied only once the standby is running.
        await wait_for_copies(first, "backup", "changes")
        await move(env, crash=True)
        await first.query("insert into r values (3)")
        assert await consume(first) == [1, 2, 3]
        assert await first.query_value(POSITION, "backup") == oldest
        assert slot_events(first) == slot_events(second) == []
        await wait_for_position(env.sync_standby, "changes")
        await first.query("select from unnest(array['backup', 'changes']) as name, pg_drop_replication_slot(name)")
        await wait_for_query(second, "select count(*) = 0 from pg_replication_slots where slot_name !~ '^hasys'")
        await wait_for_query(second, "select current_setting('hot_standby_feedback') = 'off'")


async def test_copy_does_not_count_until_the_inventory_lists_its_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    """A promotion takes a copy that the inventory lacks for that of a dropped slot.

    That also holds for the first slot: the first inventory may lack a slot that the standby has already copied.
    """
    monkeypatch.setattr(standby, "IDLE_SYNC_SECONDS", 1.0)
    async with start_cluster() as env:
        first, second = env.nodes
        for names in (["early"], ["early", "late"]):
            with monkeypatch.context() as patch:
                patch.setattr(primary, "write_inventory", AsyncMock())
                await first.query("select from pg_create_physical_replication_slot($1, true)", names[-1])
                await env.wait_until(
                    lambda names=names: len(second.replica.details.merged().slots) == len(names), description="a copy"
                )
                assert [slot.name for slot in second.replica.details.merged().slots if slot.problem] == names[-1:]
            await wait_for_copies(second, *names)
        await move(env)
        assert {"early", "late"} <= set(await slot_names(second))


@pytest.mark.deep
async def test_standby_restarts_once_and_keeps_the_catalog_that_its_copy_needs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(standby, "RESTART_DELAY_SECONDS", 0)
    async with start_cluster() as env:
        first, second = env.nodes
        await first.query(CREATE_SLOT)
        await wait_for_query(second, HAS_SLOT, "changes")
        await wait_for_query(
            first, "select catalog_xmin is not null from pg_replication_slots where slot_name = 'hasys_member_n2'"
        )
        await env.wait_for_sync_standby(first, second)
        await first.query("insert into r values (1)")
        assert await consume(first) == [1]
        await wait_for_position(env.sync_standby, "changes")
        for statement in ("insert into r values (2)", "alter table r add m int", "vacuum full", "checkpoint"):
            await first.query(statement, timeout=60)
        await first.query("insert into r values (3)")
        await second.query("checkpoint")
        started = await second.query_value("select pg_postmaster_start_time()")
        await move(env, crash=True)
        assert await consume(second) == [2, 3]
        assert await second.query_value("select pg_postmaster_start_time()") == started
        assert [cause for reason, cause in second.events if reason == "SlotsCopied"] == ["changes"]


@pytest.mark.deep
async def test_copy_of_a_slot_that_restarts_within_an_open_transaction_skips_nothing() -> None:
    """Decoding cannot build a snapshot at such a position, so the copy needs the one that the primary has saved."""
    async with start_cluster() as env:
        first, second = env.nodes
        await second.power_off()
        await first.query(CREATE_SLOT)
        created = await first.query_value("select restart_lsn from pg_replication_slots where slot_name = 'changes'")
        async with first.connect() as older, first.connect() as newer:
            await older.execute("begin; insert into r values (1)")
            await first.query("checkpoint")
            await newer.execute("begin; insert into r values (2)")
            await older.execute("commit")
            await first.query("checkpoint")
            assert [row for _ in range(3) for row in await consume(first)] == [1]
            await newer.execute("commit")
        assert await first.query_value("select restart_lsn > $1 from pg_replication_slots where plugin > ''", created)
        await first.query("insert into r values (3)")
        await second.start_standby()
        await env.wait_for_sync_standby(first, second)
        await move(env, crash=True)
        assert [row for row in await consume(second) if row != 1] == [2, 3]


async def fail_over_with_unreplicated_commit(env: Environment) -> None:
    """Promote the standby. The primary must have been isolated by :func:`isolate_primary`."""
    old, new = env.primary, env.sync_standby
    await old.power_off()
    await env.promote(new)


async def isolate_primary(env: Environment) -> None:
    """Make the primary's commits wait for a standby that is down, and that it cannot drop."""
    env.primary.partitioned = True
    await env.sync_standby.power_off()


async def disable_subscription(subscriber: Node) -> None:
    await subscriber.query("alter subscription changes disable")
    await wait_for_query(subscriber, "select count(pid) = 0 from pg_stat_subscription")


@pytest.mark.deep
@pytest.mark.parametrize("is_within_gap", [True, False])
@pytest.mark.parametrize("does_former_primary_return", [False, True])
async def test_subscriber_that_is_ahead_of_the_promoted_standby_is_reported(
    monkeypatch: pytest.MonkeyPatch, *, is_within_gap: bool, does_former_primary_return: bool
) -> None:
    monkeypatch.setattr(standby, "RESTART_DELAY_SECONDS", 0)
    monkeypatch.setattr(takeover, "GAP_BYTES", (4 if is_within_gap else 1) << 20)
    async with start_cluster() as env, start_subscriber(env) as subscriber:
        first, second = env.nodes
        await wait_for_query(second, HAS_SLOT, "changes")
        await env.wait_for_sync_standby(first, second)
        await isolate_primary(env)
        BackgroundWrite(
            first, 1, "insert into r select $1 from pg_logical_emit_message(true, '', repeat('x', 3000000))"
        )
        await wait_for_query(subscriber, "select true from r where n = 1")
        await disable_subscription(subscriber)
        await fail_over_with_unreplicated_commit(env)
        await second.query("insert into r values (2)")
        if does_former_primary_return:
            first.partitioned = False
            await first.start_standby()
            await env.wait_for_sync_standby(second, first)
        await subscriber.query("alter subscription changes enable")
        await env.wait_until(lambda: bool(slot_events(second)))
        ((reason, cause),) = slot_events(second)
        if is_within_gap:
            await wait_for_query(subscriber, "select true from r where n = 2")
            assert reason == "SlotConsumerAhead"
        else:
            assert reason == "SlotConsumerAtRisk"
            assert has_message(cause, "postgresql.slot_consumer_skips", name="changes")


@pytest.mark.deep
async def test_subscriber_that_resumed_unnoticed_after_a_failover_is_not_reported_as_at_risk() -> None:
    async with start_cluster() as env, start_subscriber(env) as subscriber:
        first, second = env.nodes
        await wait_for_copies(second, "changes")
        await disable_subscription(subscriber)
        await move(env, crash=True)
        for node in env.nodes:
            await node.detach()
        await subscriber.query("alter subscription changes enable")
        await second.query("insert into r values (1)")
        await wait_for_query(subscriber, "select true from r where n = 1")
        await disable_subscription(subscriber)
        await second.power_off()
        await env.promote(first)
        await subscriber.query("alter subscription changes enable")
        await first.query("insert into r values (2)")
        await wait_for_query(subscriber, "select true from r where n = 2")
        await wait_for_query(first, f"select strpos({COMMENT_SQL}, $1) > 0", '"unverified": {}')
        # An unreplicated commit of autovacuum is enough for SlotConsumerAhead.
        assert {reason for node in env.nodes for reason, _ in slot_events(node)} <= {"SlotConsumerAhead"}


@pytest.mark.deep
@pytest.mark.parametrize("is_standby", [False, True])
async def test_subscriber_misses_nothing_when_a_forced_failover_abandons_a_timeline(*, is_standby: bool) -> None:
    """The promoted replica is the former primary with its own slot, or a standby whose WAL ends with a shutdown."""
    async with start_cluster(3) as env, start_subscriber(env) as subscriber:
        first, second, third = env.primary, env.sync_standby, env.async_standby
        for node in (second, third):
            await wait_for_copies(node, "changes")
        await first.stop()
        await third.stop()
        await env.promote(second)
        await second.query("insert into r select 1 from pg_logical_emit_message(true, '', repeat('x', 3000000))")
        await wait_for_query(subscriber, "select true from r where n = 1")
        await second.power_off()
        successor = third if is_standby else first
        env.store.record = env.store.record.force_primary(successor.name)
        await env.promote(successor)
        await successor.query("insert into r values (2)")
        await wait_for_query(subscriber, "select true from r where n = 2")
        await env.wait_until(lambda: bool(slot_events(successor)))
        assert [reason for reason, _ in slot_events(successor)] == ["SlotConsumerAhead"]


@pytest.mark.deep
async def test_subscriber_misses_nothing_when_a_promotion_is_stopped_and_repeated(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The WAL then ends with a shutdown checkpoint, which is not that of the former primary."""
    monkeypatch.setattr(standby, "RESTART_DELAY_SECONDS", 0)
    async with start_cluster() as env, start_subscriber(env) as subscriber:
        first, second = env.nodes
        await wait_for_query(second, HAS_SLOT, "changes")
        await env.wait_for_sync_standby(first, second)
        await isolate_primary(env)
        BackgroundWrite(
            first, 1, "insert into r select $1 from pg_logical_emit_message(true, '', repeat('x', 3000000))"
        )
        await wait_for_query(subscriber, "select true from r where n = 1")
        await disable_subscription(subscriber)
        await first.power_off()
        with monkeypatch.context() as patch:
            patch.setattr(takeover, "take_over_slots", lambda *_: anyio.sleep_forever())
            await second.start_primary()
            await wait_for_query(second, "select not pg_is_in_recovery()")
            await second.stop()
        await env.promote(second)
        await second.query("insert into r values (2)")
        await subscriber.query("alter subscription changes enable")
        await wait_for_query(subscriber, "select true from r where n = 2")


@pytest.mark.deep
async def test_switchover_leaves_no_gap_and_raises_no_event() -> None:
    async with start_cluster() as env, start_subscriber(env) as subscriber:
        await wait_for_copies(env.sync_standby, "changes")
        before = await env.primary.query_value("select pg_current_wal_lsn()")
        for row in (1, 2, 3):
            await move(env)
            await env.primary.query("insert into r values ($1)", row)
        await wait_for_query(subscriber, "select count(*) = 3 from r")
        # One gap can occur by chance, when a shutdown checkpoint spans two pages.
        assert await env.primary.query_value("select pg_current_wal_lsn()") - before < 2 * takeover.GAP_BYTES
        assert [event for node in env.nodes for event in slot_events(node)] == []


@requires_postgresql(17)
async def test_postgresql_synchronizes_a_failover_slot_and_holds_its_consumer_back() -> None:
    async with (
        start_cluster(version=17) as env,
        start_subscriber(env, "copy_data = false, failover = true") as subscriber,
    ):
        first, second = env.nodes
        await wait_for_copies(second, "changes")
        await move(env)
        await second.query("insert into r values (1)")
        await wait_for_query(subscriber, "select true from r where n = 1")
        assert await first.query_value("select synced from pg_replication_slots where slot_name = 'changes'")
        await wait_for_position(env.sync_standby, "changes")
        await isolate_primary(env)
        BackgroundWrite(second, 2)
        await wait_for_query(second, "select true from pg_stat_activity where wait_event = 'SyncRep'")
        await wait_for_query(
            second, "select true from pg_stat_activity where wait_event = 'WaitForStandbyConfirmation'"
        )
        await fail_over_with_unreplicated_commit(env)
        await first.query("insert into r values (3)")
        await wait_for_query(subscriber, "select true from r where n = 3")
        assert await subscriber.rows() == await first.rows() == [1, 3]
        assert slot_events(first) == slot_events(second) == []


@pytest.mark.deep
@requires_postgresql(17)
async def test_consumer_of_a_failover_slot_does_not_wait_for_a_lost_standby(monkeypatch: pytest.MonkeyPatch) -> None:
    """No commit waits, so the primary has no reason to drop its synchronous standby."""
    monkeypatch.setattr(member_slots, "ABSENT_SYNC_SECONDS", 0.5)
    async with start_cluster(version=17) as env:
        first, second = env.nodes
        await first.query(
            "select from pg_create_logical_replication_slot('changes', 'test_decoding', failover => true)"
        )
        await second.power_off()
        async with first.connect() as client:
            await client.execute("set synchronous_commit = local; insert into r values (1)")
        assert await consume(first) == [1]


@pytest.mark.deep
async def test_slot_that_the_standby_cannot_copy_is_named_before_a_switchover_and_lost_after_it() -> None:
    async with start_cluster() as env:
        first, second = env.nodes
        await second.stop()
        configure(second, "wal_level = replica")
        await first.query(CREATE_SLOT)
        await second.start_standby()
        await env.wait_until(
            lambda: has_message(
                second.replica.status.message,
                "postgresql.slots_at_risk",
                names="changes",
                cause=english("postgresql.slot_wal_level"),
            )
        )
        await env.wait_for_sync_standby(first, second)
        await move(env)
        await env.wait_until(lambda: bool(slot_events(second)))
        assert slot_events(second) == [("SlotsLost", english("postgresql.slots_lost", names="changes"))]
        assert "changes" not in await slot_names(first) + await slot_names(second)


@pytest.mark.deep
async def test_standby_starts_after_its_settings_have_ceased_to_allow_its_copies() -> None:
    async with start_cluster() as env:
        first, second = env.nodes
        await first.query(CREATE_SLOT)
        await first.query("select from pg_create_physical_replication_slot('backup', true)")
        await wait_for_copies(second, "backup", "changes")
        for settings, expected in (
            ("wal_level = logical", ["backup", "changes", "hasys_member_n1"]),
            ("wal_level = replica\nmax_replication_slots = 1", ["backup"]),
        ):
            await second.stop()
            configure(second, settings)
            await second.start_standby()
            await env.wait_until(lambda: second.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC))
            assert await slot_names(second) == expected


@pytest.mark.deep
async def test_own_slot_of_a_standby_is_left_alone() -> None:
    async with start_cluster() as env:
        first, second = env.nodes
        for name in ("cascade", "backup"):
            await second.query("select from pg_create_physical_replication_slot($1, true)", name)
        position = await second.query_value(POSITION, "backup")
        await first.query("checkpoint")
        await first.query("select from pg_create_physical_replication_slot('backup', true)")
        await env.wait_until(lambda: has_message(second.replica.status.message, "postgresql.slots_at_risk"))
        await second.stop()
        await second.start_standby()
        await wait_for_query(second, HAS_SLOT, "cascade")
        assert await second.query_value(POSITION, "backup") == position


@pytest.mark.deep
async def test_slot_that_was_dropped_just_before_a_failover_does_not_return() -> None:
    async with start_cluster() as env:
        first, second = env.nodes
        await first.query(CREATE_SLOT)
        await wait_for_copies(second, "changes")
        await second.detach()
        await first.query("select from pg_drop_replication_slot('changes')")
        await wait_for_query(
            second, "select shobj_description(oid, 'pg_authid') !~ 'changes' from pg_roles where rolname = 'hasys'"
        )
        await move(env, crash=True)
        assert "changes" not in await slot_names(second)
        assert slot_events(second) == []


@pytest.mark.deep
async def test_slot_in_another_database_reaches_every_standby_and_survives_two_failovers() -> None:
    async with start_cluster(3) as env:
        await env.primary.query('create database "가게"', timeout=60)
        async with env.primary.connect("가게") as client:
            await client.execute("create table r (n int)")
            await client.execute(CREATE_SLOT)
            await client.execute("insert into r values (1)")
        for _ in range(2):
            await wait_for_copies(env.sync_standby, "changes")
            await move(env, crash=True)
        async with env.primary.connect("가게") as client:
            changes = await client.fetch("select data from pg_logical_slot_get_changes('changes', null, null)")
        assert [row[0] for row in changes if "INSERT" in row[0]] == ["table public.r: INSERT: n[integer]:1"]
        restarted = env.sync_standby  # The primary may choose the other standby while this one is down.
        await restarted.stop()
        await restarted.start_standby()
        await env.wait_for_sync_standby(env.primary)
        async with env.primary.connect("가게") as client:
            await client.execute("insert into r values (2); select pg_logical_slot_get_changes('changes', null, null)")
        await wait_for_position(restarted, "changes")


@pytest.mark.deep
async def test_standby_that_would_not_start_again_is_not_restarted_for_a_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(standby, "RESTART_DELAY_SECONDS", 0)
    async with start_cluster() as env:
        first, second = env.nodes
        configure(second, "wal_level = logical\nwork_mem 4 MB\n")
        await first.query(CREATE_SLOT)
        expected = [english("postgresql.slot_needs_restart")]
        await env.wait_until(lambda: [slot.problem for slot in second.replica.details.merged().slots] == expected)
        await move(env, crash=True)
        await env.wait_until(lambda: bool(slot_events(second)))
        assert slot_events(second) == [("SlotsLost", english("postgresql.slots_lost", names="changes"))]
