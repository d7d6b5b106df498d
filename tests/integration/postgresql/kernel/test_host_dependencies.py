"""Test nodes that lack something the database needs besides its data: a locale, a collation or an extension."""

import json

import pytest
from anyio import to_thread

from hasys.resources.postgresql import remote_primary_queries, standby
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.locales import find_missing_locale
from tests.integration.postgresql.kernel.environment import Environment
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]


@pytest.mark.deep
async def test_node_without_the_database_locale_gets_no_replica_and_reports_why(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the node would stream, become the synchronous standby, take over, and then refuse every client."""
    assert await to_thread.run_sync(find_missing_locale, ["C.UTF-8", "xx_XX.UTF-8"]) == "xx_XX.UTF-8"
    requested: list[str] = []
    monkeypatch.setattr(standby, "find_missing_locale", lambda names: requested.extend(names) or "ko_KR.UTF-8")
    async_standby = env.async_standby
    await async_standby.power_off()
    await async_standby.start_standby()
    await env.wait_until(lambda: async_standby.state is ReplicaState.BROKEN)
    assert requested == ["C.UTF-8"]
    assert has_message(async_standby.replica.status.message, "postgresql.locale_missing", locale="ko_KR.UTF-8")
    monkeypatch.undo()
    await async_standby.start_standby()
    await env.wait_until(lambda: async_standby.state is ReplicaState.FOLLOWING)


@pytest.mark.deep
async def test_library_mismatch_is_reported_and_the_replica_keeps_streaming(
    env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    sync_standby = env.sync_standby
    assert not sync_standby.replica.status.message

    async def compare_with_mismatch(cluster: PostgresCluster, peer: Peer, password: str, local: str) -> str:
        assert json.loads(local)["extensions"]
        return await original(cluster, peer, password, '{"extensions": [], "sorts": "glibc 9.99"}')

    original = remote_primary_queries.compare_extensions_and_collations
    monkeypatch.setattr(remote_primary_queries, "compare_extensions_and_collations", compare_with_mismatch)
    await sync_standby.power_off()
    await sync_standby.start_standby()
    await env.wait_until(
        lambda: has_message(sync_standby.replica.status.message, "postgresql.collation_mismatch", local="glibc 9.99")
    )
    assert has_message(sync_standby.replica.status.message, "postgresql.extensions_missing")
    await env.wait_until(lambda: sync_standby.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC))
    monkeypatch.undo()
    await sync_standby.power_off()
    await sync_standby.start_standby()
