"""The ``--site-address`` option of the commands that create a group or extend it to a site."""

from collections.abc import Callable

import click

from hasys.workflows.per_site_virtual_ips import (
    OPTION,
)


def site_address_option[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    """Add the ``--site-address`` option, which gives the group's client address at another site."""
    text = "Virtual IP address at a remote site that has its own network. Can be repeated."
    return click.option(OPTION, "elsewhere", multiple=True, metavar="SITE=ADDR/PREFIX", help=text)(command)
