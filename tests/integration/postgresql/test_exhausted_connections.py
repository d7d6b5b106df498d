"""Test a server whose clients have taken every connection, including those reserved for superusers."""

from collections.abc import Iterator

import pytest

from hasys.api.schema.prose_fields import get_prose
from hasys.resources.postgresql import remote_primary_queries
from hasys.resources.postgresql.configuration import actions, monitor
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from tests.integration.postgresql.single_server import MARKS, SingleServer, all_connections_taken, single_server
from tests.support.messages import has_message

pytestmark = MARKS


@pytest.fixture
def server() -> Iterator[SingleServer]:
    with single_server() as created:
        yield created


async def test_a_full_server_is_reported_queried_and_configured(
    server: SingleServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote_primary_queries, "libpq_environment", lambda password: {})  # A socket has no TLS.
    context, peer = server.replica.context, Peer("n1", str(server.directory))

    async def observe() -> tuple[bool, bool]:
        await monitor.report_configuration(context, context.server.shared_session)
        warnings = get_prose(context.details.merged().config, "warnings")
        state = await remote_primary_queries.query_state(server.cluster, peer, "n2", "", release=True)
        return state.is_full, any(has_message(text, "postgresql_config.connections_exhausted") for text in warnings)

    server.configure("max_connections = 8")
    server.spec.shared_config = True
    context.set_state(ReplicaState.PRIMARY)
    with server.running():
        assert await observe() == (False, False)
        async with all_connections_taken(server.cluster):
            await actions.change_settings(context, {"max_connections": "50"}, node_only=False)
            assert await observe() == (True, True)
            assert not context.config_sharing.error
            assert context.details.merged().config.pending_restart == ["max_connections"]
