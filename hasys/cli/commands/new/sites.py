"""The ``--site-address`` option of the commands that create a group."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import click

from hasys.workflows.group_addresses import (
    OPTION,
)

_Command = TypeVar("_Command", bound=Callable[..., Any])


def site_address_option(command: _Command) -> _Command:
    """Add the ``--site-address`` option, which gives the group's client address at another site."""
    text = "Virtual IP address at a remote site that has its own network. Can be repeated."
    return click.option(OPTION, "elsewhere", multiple=True, metavar="SITE=ADDR/PREFIX", help=text)(command)
