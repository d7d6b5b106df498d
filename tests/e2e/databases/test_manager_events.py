"""Run the unit tests of the manager's event store against an external PostgreSQL instead of the local file."""

import pytest
import sqlalchemy as sa

from hasys.manager.database import Database
from hasys.manager.database.tables import EVENT_TERMS, EVENT_WATERMARKS, EVENTS
from hasys.manager.history.event_store import EventStore
from tests.integration.manager import test_event_store as unit_tests
from tests.support.databases.manager_database import server
from tests.support.databases.postgresql import BIN_DIR

__all__ = ["server"]

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(not (BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases"),
]
globals().update(
    {name: value for name, value in vars(unit_tests).items() if name.startswith("test_") or name == "events"}
)


@pytest.fixture
async def database(server: Database) -> Database:
    """Return the database with empty event tables."""

    def clear(connection: sa.Connection) -> None:
        for table in (EVENTS, EVENT_TERMS, EVENT_WATERMARKS):
            connection.execute(sa.delete(table))

    await server.transact(clear)
    return server


async def test_statistics_report_the_size_on_disk(database: Database) -> None:
    count, size, first = await EventStore(database).statistics()
    assert (count, first) == (0, None)
    assert size > 0
