"""The ``hasys postgresql`` commands, which operate replicated PostgreSQL databases. Each has its own module."""

import importlib

import click

SUBCOMMANDS = (
    "backup",
    "restore",
    "slots",
    "status",
    "replication",
    "config",
    "reload",
    "restart",
    "pooler",
    "upgrade",
)  # fmt: skip
"""The modules of this package that define a command of the same name."""


@click.group("postgresql")
def postgresql() -> None:
    """Operate replicated PostgreSQL databases.

    A database is named by its group. If the group has several databases, write GROUP/NAME.
    """


for _name in SUBCOMMANDS:
    postgresql.add_command(getattr(importlib.import_module(f"{__name__}.{_name}"), _name))
