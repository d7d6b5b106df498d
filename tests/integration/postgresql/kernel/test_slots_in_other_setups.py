"""Test logical slots with a quorum of standbys, with asynchronous standbys, and across a restore."""

import pytest

from hasys.model.postgresql_restore import RecoveryTarget
from hasys.resources.postgresql.slots import standby
from hasys.resources.postgresql.slots.inventory import COMMENT_SQL
from hasys.v1 import objects_pb2 as pb
from tests.integration.postgresql.kernel.backup_helpers import Repository
from tests.integration.postgresql.kernel.environment import SKIP_REASON
from tests.integration.postgresql.kernel.slot_helpers import (
    slot_events,
    slot_names,
    start_cluster,
    start_subscriber,
    wait_for_copies,
    wait_for_query,
)
from tests.proofs import proves
from tests.support.databases.postgresql_versions import DEFAULT_VERSION, requires_postgresql
from tests.support.messages import english

pytestmark = [
    proves("K3"),
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.deep,
    pytest.mark.timeout(600),
    pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON),
]
QUORUM, ASYNCHRONOUS = pb.PostgreSQLSpec.Quorum, pb.PostgreSQLSpec.Asynchronous


@pytest.mark.parametrize(
    ("mode", "version", "options"),
    [
        pytest.param(QUORUM, DEFAULT_VERSION, "", id="quorum"),
        pytest.param(ASYNCHRONOUS, DEFAULT_VERSION, "", id="asynchronous"),
        pytest.param(QUORUM, 17, ", failover = true", id="quorum-native", marks=requires_postgresql(17)),
        pytest.param(ASYNCHRONOUS, 17, ", failover = true", id="asynchronous-native", marks=requires_postgresql(17)),
    ],
)
async def test_subscriber_misses_nothing_while_each_of_three_replicas_fails(
    mode: pb.PostgreSQLSpec.Replication.ValueType, version: int, options: str
) -> None:
    async with start_cluster(3, version=version) as env, start_subscriber(env, f"copy_data = false{options}") as reader:
        env.spec.replication = mode
        for row in range(3):
            await env.wait_until(lambda: len(env.store.record.standbys) == 2, description="both standbys can take over")
            former, successor = env.primary, env.nodes[(env.nodes.index(env.primary) + 1) % 3]
            for node in env.nodes:
                if node is not former:
                    await wait_for_copies(node, "changes")
            await former.power_off()
            await env.promote(successor)
            await successor.query("insert into r values ($1)", row)
            await wait_for_query(reader, "select true from r where n = $1", row)
            await former.start_standby()
        assert {reason for node in env.nodes for reason, _ in slot_events(node)} <= {"SlotConsumerAhead"}


async def test_restore_on_a_standby_loses_even_a_slot_that_it_has_not_loaded(monkeypatch: pytest.MonkeyPatch) -> None:
    """The consumer has changes that the restore undoes, so it must not continue."""
    monkeypatch.setattr(standby, "RESTART_DELAY_SECONDS", 3600)
    async with start_cluster() as env:
        first, second = env.nodes
        repository = Repository(env)
        repository.enable()
        await repository.wait_for_event(first, "BackupCompleted")
        await first.query("select from pg_create_logical_replication_slot('changes', 'test_decoding')")
        await wait_for_copies(second, "changes")
        await wait_for_query(second, f"select strpos({COMMENT_SQL}, 'changes') > 0")
        await first.query("insert into r values (1)")
        target = RecoveryTarget(lsn=await first.query_value("select pg_current_wal_lsn()::text"))
        await first.query("insert into r values (2)")
        await second.replica.restorer.prepare(target, env.store.record)
        await first.stop()
        await second.replica.restorer.commit(target, env.store.record)
        await env.promote(second)
        await first.start_standby()
        await env.wait_for_sync_standby(second)
        assert await second.rows() == [1]
        assert "changes" not in await slot_names(second) + await slot_names(first)
        await env.wait_until(lambda: bool(slot_events(second)))
        assert slot_events(second) == [("SlotsLost", english("postgresql.slots_lost", names="changes"))]
