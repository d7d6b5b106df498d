"""Object names as command-line parameters. They are completed from the cluster and may be written as KIND/NAME."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

import click

from hasys.api.schema.kinds import find_kind, metadata
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError

TIMEOUT_SECONDS = 2.0
"""The longest time that shell completion waits for the cluster."""


def fetch_object_names(ctx: click.Context, kinds: Iterable[str], group: str = "") -> list[str]:
    """Return the names of all objects of these kinds from any server, or an empty list if none answers in time."""
    from hasys.cli import cluster_connection  # Other completions do not need the client.

    async def fetch() -> list[str]:
        async with asyncio.timeout(TIMEOUT_SECONDS), cluster_connection.connect() as cluster:
            responses = [await cluster.list(kind, group, stale=True) for kind in kinds]
            return [metadata(obj).name for response in responses for obj in response.objects]

    with suppress(HasysError, TimeoutError, OSError), ctx.scope(cleanup=False):
        return sorted(set(asyncio.run(fetch())))
    return []


class CompletedNameParam(click.ParamType[str]):
    """A click parameter type that accepts any text, and completes the names of the objects of one kind."""

    def __init__(self, kind: str, name: str = "") -> None:
        self.kind = kind
        self.name = name or kind.lower()

    def shell_complete(
        self, ctx: click.Context, param: click.Parameter, incomplete: str
    ) -> list[click.shell_completion.CompletionItem]:
        """Return the names that start with ``incomplete``."""
        from click.shell_completion import CompletionItem

        return [CompletionItem(name) for name in fetch_object_names(ctx, [self.kind]) if name.startswith(incomplete)]


class ObjectNameParam(CompletedNameParam):
    """A click parameter type for the name of an object of one kind, written as ``web`` or ``group/web``."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Return the name without its kind prefix."""
        prefix, slash, name = str(value).partition("/")
        if not slash:
            return prefix
        kind = find_kind(prefix)
        if kind is None or kind.name != self.kind or not name:
            self.fail(
                msg("cli.wrong_kind_in_name", "{value!r} is not the name of a {kind}", value=value, kind=self.name),
                param,
                ctx,
            )
        return name


class DatabaseNameParam(CompletedNameParam):
    """A click parameter type for a PostgreSQL database, written as ``GROUP`` or ``GROUP/NAME``."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Return the name without the prefix ``group/``, if it has one."""
        kind = find_kind(str(value).partition("/")[0])
        return GROUP.convert(value, param, ctx) if kind is not None and kind.name == self.kind else str(value)


GROUP, NODE, DATABASE = ObjectNameParam("Group"), ObjectNameParam("Node"), DatabaseNameParam("Group")


def group_option[CommandFunction: Callable[..., object]](
    help_text: str,
) -> Callable[[CommandFunction], CommandFunction]:
    """Return a decorator that adds ``-g GROUP``.

    For kubectl users, ``-A`` is accepted although all groups are already the default.
    """

    def decorate(command: CommandFunction) -> CommandFunction:
        all_groups_option = click.option("-A", "--all-groups", is_flag=True, expose_value=False, hidden=True)
        return all_groups_option(
            click.option("-g", "--group", type=GROUP, default="", metavar="GROUP", help=help_text)(command)
        )

    return decorate


def name_from_argument_or_option(argument: str, option: str) -> str:
    """Return a name that was given as an argument or as an option. Raise ``UsageError`` if the two differ."""
    if argument and option and argument != option:
        raise click.UsageError(
            msg("cli.conflicting_names", t"both {argument} and {option} were given; specify only one")
        )
    return argument or option
