"""The retention period of the event history."""

from hasys.manager.database import Database
from hasys.manager.database.settings import read_setting, write_setting
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

DEFAULT_RETENTION_DAYS, MAX_RETENTION_DAYS = 400, 3650
"""The default exceeds a year, so that a month can be compared with the same month of the previous year."""
_SETTING_NAME = "events.days"
_SECONDS_PER_DAY = 86_400


class RetentionPolicy:
    """The number of days for which events are retained. The value is stored in the database and cached."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._days: int | None = None

    async def days(self) -> int:
        if self._days is None:
            value = await self._database.transact(lambda connection: read_setting(connection, _SETTING_NAME))
            self._days = DEFAULT_RETENTION_DAYS if value is None else int(value)
        return self._days

    async def set_days(self, days: int) -> None:
        """Change the retention period. Raises ``Refused`` if ``days`` is out of range."""
        if not 1 <= days <= MAX_RETENTION_DAYS:
            raise Refused(
                msg(
                    "event_history.retention_invalid",
                    "the retention period must be 1 to {limit} days",
                    limit=MAX_RETENTION_DAYS,
                )
            )
        await self._database.transact(lambda connection: write_setting(connection, _SETTING_NAME, str(days)))
        self._days = days

    async def cutoff(self, now: float) -> int:
        """Return the time before which events have expired, in microseconds since 1970."""
        return max(0, int((now - await self.days() * _SECONDS_PER_DAY) * 1e6))
