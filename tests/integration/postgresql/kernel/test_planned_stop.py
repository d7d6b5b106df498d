"""Test that a graceful stop of the primary waits for its poolers, and for no connection that arrives too late."""

import anyio
import pytest

from hasys.resources.postgresql.client_hold import FORWARDING_PREFIX, HOLD_REQUEST_NAME, HOLDING_NAME, hold_clients
from hasys.resources.postgresql.sql_session import Session
from tests.integration.postgresql.kernel.environment import PORT, Environment, Node

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.timeout(300)]

_IS_REQUESTED = f"select count(*) > 0 from pg_stat_activity where application_name = '{HOLD_REQUEST_NAME}'"


def _is_stopping(node: Node) -> bool:
    return "stopping" in (node.cluster.data / "postmaster.pid").read_text()


async def _wait_for_request(pooler: Session, expected: bool) -> None:
    with anyio.fail_after(30):
        while await pooler.query_value(_IS_REQUESTED) != expected:  # noqa: ASYNC110  # The server offers no event.
            await anyio.sleep(0.01)


async def test_connection_without_startup_packet_does_not_delay_shutdown(env: Environment) -> None:
    """A client whose virtual IP has just been removed cannot finish its login, and the postmaster would wait for it."""
    primary = env.primary
    async with anyio.create_task_group() as tasks:
        with primary.paused("checkpointer"):
            tasks.start_soon(primary.stop)
            await env.wait_until(lambda: _is_stopping(primary))
            connection = await anyio.connect_tcp(primary.host, PORT)
            await connection.send((8).to_bytes(4) + (80877103).to_bytes(4))  # SSLRequest
            assert await connection.receive() == b"S"
    await connection.aclose()
    assert not (primary.cluster.data / "postmaster.pid").exists(), "the postmaster did not exit by itself"
    await primary.start_primary()


async def test_primary_stops_only_after_its_pooler_holds_clients(env: Environment) -> None:
    primary, pooler = env.primary, Session(env.primary.cluster)
    await pooler.query(f"set application_name = '{FORWARDING_PREFIX}30'")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(primary.stop)
        await _wait_for_request(pooler, True)
        await primary.query("insert into r values (1)")
        assert not _is_stopping(primary)
        await pooler.query(f"set application_name = '{HOLDING_NAME}'")
    pooler.close()
    await primary.start_primary()


async def test_hold_begins_despite_unresponsive_pooler_and_ends_with_its_block(env: Environment) -> None:
    pooler = Session(env.primary.cluster)
    await pooler.query(f"set application_name = '{FORWARDING_PREFIX}0.1'")
    async with hold_clients(Session(env.primary.cluster)):
        assert await pooler.query_value(_IS_REQUESTED)
    await _wait_for_request(pooler, False)
    pooler.close()
