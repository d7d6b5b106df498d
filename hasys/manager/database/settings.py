"""Read and write the named values in the table of settings."""

import sqlalchemy as sa

from hasys.manager.database.tables import SETTINGS


def read_setting(connection: sa.Connection, name: str) -> str | None:
    return connection.execute(sa.select(SETTINGS.c.value).where(SETTINGS.c.name == name)).scalar()


def write_setting(connection: sa.Connection, name: str, value: str) -> None:
    connection.execute(sa.delete(SETTINGS).where(SETTINGS.c.name == name))
    connection.execute(sa.insert(SETTINGS).values(name=name, value=value))
