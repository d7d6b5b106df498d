"""For how long events are kept."""

from __future__ import annotations

import sqlalchemy as sa

from hasys.manager.database import Database
from hasys.manager.database.tables import SETTINGS
from hasys.model.errors import Refused

DEFAULT_RETENTION_DAYS, MAX_RETENTION_DAYS = 400, 3650
"""Days: so that a month can be compared with the same one a year ago."""
_SETTING_NAME = "events.days"
_SECONDS_PER_DAY = 86_400


class RetentionPolicy:
    """One setting."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._days: int | None = None

    async def days(self) -> int:
        if self._days is None:
            query = sa.select(SETTINGS.c.value).where(SETTINGS.c.name == _SETTING_NAME)
            value = await self._database.transact(lambda connection: connection.execute(query).scalar())
            self._days = DEFAULT_RETENTION_DAYS if value is None else int(value)
        return self._days

    async def set_days(self, days: int) -> None:
        """Raises ``Refused``."""
        if not 1 <= days <= MAX_RETENTION_DAYS:
            raise Refused(f"events are kept for 1 to {MAX_RETENTION_DAYS} days")

        def write(connection: sa.Connection) -> None:
            connection.execute(sa.delete(SETTINGS).where(SETTINGS.c.name == _SETTING_NAME))
            connection.execute(sa.insert(SETTINGS).values(name=_SETTING_NAME, value=str(days)))

        await self._database.transact(write)
        self._days = days

    async def cutoff(self, now: float) -> int:
        """Microseconds since 1970: what was before is forgotten."""
        return max(0, int((now - await self.days() * _SECONDS_PER_DAY) * 1e6))
