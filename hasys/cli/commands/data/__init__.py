"""The ``hasys data`` commands, which back up and restore the data of any group. Each has its own module."""

from __future__ import annotations

import importlib

import click

SUBCOMMANDS = ("backup", "backups", "restore")
"""The modules of this package that define a command of the same name."""


@click.group("data")
def data() -> None:
    """Back up and restore the data of a group.

    Replicated directories and the cluster's configuration are backed up with restic, and replicated PostgreSQL
    databases with pgBackRest.
    """


for _name in SUBCOMMANDS:
    data.add_command(getattr(importlib.import_module(f"{__name__}.{_name}"), _name))
