"""Run the unit tests of the manager's notification outbox against an external PostgreSQL."""

import pytest
import sqlalchemy as sa

from hasys.manager.database import Database
from hasys.manager.database.tables import CONTACTS, DELIVERIES, EVENT_CURSORS, OPEN_INCIDENTS, RULES, SILENCES
from tests.integration.manager.notifications import test_dispatcher as unit_tests
from tests.support.databases.manager_database import server
from tests.support.databases.postgresql import BIN_DIR

__all__ = ["server"]
pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(not (BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases"),
]
globals().update(
    {name: value for name, value in vars(unit_tests).items() if name.startswith("test_") or name == "world"}
)


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def database(server: Database) -> Database:
    """Return the database with empty notification tables."""

    def clear(connection: sa.Connection) -> None:
        for table in (CONTACTS, RULES, SILENCES, EVENT_CURSORS, OPEN_INCIDENTS, DELIVERIES):
            connection.execute(sa.delete(table))

    await server.transact(clear)
    return server
