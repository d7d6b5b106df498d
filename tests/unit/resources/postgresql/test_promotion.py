"""Test what a replica waits for before it is promoted, and before it acknowledges a commit."""

from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.model.database_replica_record import Begin, Change, ReplicaRecord
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import promotion
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio


def replaying_replica(positions: list[int], floor: int) -> tuple[promotion.PrimaryRole, AsyncMock]:
    """Return a replica that has received WAL up to the last position, and the query that shows the next one."""
    received = positions[-1]
    query = AsyncMock(
        side_effect=[
            [{"receivers": 0, "received": received, "replayed": at, "paused": False, "idle": at == received}]
            for at in positions
        ]
    )
    context = Mock()
    context.server.session.query = query
    return promotion.PrimaryRole(context, Mock(record=ReplicaRecord(floor=floor)), AsyncMock()), query


async def test_replay_continues_beyond_the_recorded_position_to_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(promotion, "ensure_login", AsyncMock())
    role, query = replaying_replica([100, 200, 300], floor=100)
    await role._replay_all_wal([])
    assert query.await_count == 3


async def test_replica_whose_wal_ends_before_the_recorded_position_is_refused() -> None:
    await replaying_replica([300], floor=300)[0]._replay_all_wal([])
    with pytest.raises(PermanentError, match=pattern("postgresql.wal_ends_early")):
        await replaying_replica([299], floor=300)[0]._replay_all_wal([])


@pytest.mark.parametrize("is_recorded", [False, True])
async def test_commits_are_allowed_only_after_the_record_names_the_new_primary(
    is_recorded: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def update_record(store: object, change: Change) -> ReplicaRecord:
        if not (is_recorded or isinstance(change, Begin)):
            await anyio.sleep_forever()
        return ReplicaRecord(number=2)

    context, sync_names = AsyncMock(set_state=Mock(), settings=Mock(), backups=Mock(), write_probe=Mock()), AsyncMock()
    context.cluster.threads.run.return_value = Mock(__iter__=lambda _: iter(()))
    context.server.session.query_value = AsyncMock(side_effect=lambda query: 2 * (query == promotion.TIMELINE_QUERY))
    context.server.wait_until_gone = context.write_probe.watch = lambda *_: anyio.sleep_forever()
    for name in ("wait_until_unreachable", "refresh_primary_config_forever", "maintain_primary_slots", "repair_access"):
        monkeypatch.setattr(promotion, name, lambda *_: anyio.sleep_forever())
    monkeypatch.setattr(promotion.boot_comparison, "publish_history", Mock())
    monkeypatch.setattr(promotion.boot_comparison, "mark_verified", Mock())
    for name in ("takeover", "unlogged_table_preservation"):
        monkeypatch.setattr(promotion, name, AsyncMock())
    monkeypatch.setattr(promotion, "install_unlogged_tables", AsyncMock(return_value=False))
    monkeypatch.setattr(promotion, "update_record_with_retry", update_record)
    monkeypatch.setattr(promotion, "SyncStandbyNames", lambda *_: sync_names)
    role = promotion.PrimaryRole(context, Mock(record=ReplicaRecord()), AsyncMock())
    for name in ("_try_adopt_running_primary", "_start_as_standby", "_replay_all_wal"):
        monkeypatch.setattr(role, name, AsyncMock(return_value=False))
    with anyio.move_on_after(600):
        await role.run(list, allow_alone=True)
    context.server.session.query.assert_awaited_once_with("select pg_promote(false)")
    assert sync_names.allow_commits_without_standby.called == is_recorded
