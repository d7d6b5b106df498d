"""Test the catalog queries of a major upgrade against a real server."""

from collections.abc import Iterator

import pytest

from hasys.resources.postgresql import remote_primary_queries
from hasys.resources.postgresql.upgrade import catalog_facts
from tests.integration.postgresql.single_server import MARKS, SingleServer, single_server

pytestmark = [*MARKS, pytest.mark.deep]


@pytest.fixture
def server() -> Iterator[SingleServer]:
    with single_server("EUC_KR") as created:
        yield created


async def test_a_database_with_a_name_in_euc_kr_is_checked_and_analyzed(
    server: SingleServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote_primary_queries, "libpq_environment", lambda *args: {"PGOPTIONS": ""})  # No TLS.
    with server.running():
        context, host = server.replica.context, str(server.directory)
        server.query("create extension pg_trgm version '1.3'", r'create database "주문\1" template postgres')
        facts = await catalog_facts.query_facts(context)
        assert await catalog_facts.query_libraries(context, host, facts) == ["$libdir/pg_trgm"]
        assert r"pg_trgm (주문\1)" in await catalog_facts.query_outdated_extensions(context, host, facts)
        assert "주문" in await catalog_facts.run_client(context, host, "vacuumdb", "--all", "--analyze-only")
