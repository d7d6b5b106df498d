"""Names on the command line: completed from the cluster, and also taken as KIND/NAME."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, TypeVar

import click

from hasys.api.schema.kinds import find_kind, metadata
from hasys.model.errors import HasysError

_Command = TypeVar("_Command", bound=Callable[..., Any])

TIMEOUT_SECONDS = 2.0
"""Seconds that a shell waits for names, at most."""


def fetch_object_names(ctx: click.Context, kinds: Iterable[str], group: str = "") -> list[str]:
    """The names of all objects of these kinds, as any server has them; none when no server answers soon."""
    from hasys.cli import session  # completion of other words needs no client

    async def fetch() -> list[str]:
        async with asyncio.timeout(TIMEOUT_SECONDS), session.connect() as cluster:
            responses = [await cluster.list(kind, group, stale=True) for kind in kinds]
            return [metadata(obj).name for response in responses for obj in response.objects]

    with suppress(HasysError, TimeoutError, OSError), ctx.scope(cleanup=False):
        return sorted(set(asyncio.run(fetch())))
    return []


class ObjectNameParam(click.ParamType[str]):
    """The name of an object of one kind: ``web``, or ``group/web``."""

    def __init__(self, kind: str) -> None:
        self.kind = kind
        self.name = kind.lower()

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """The bare name."""
        prefix, slash, name = str(value).partition("/")
        if not slash:
            return prefix
        kind = find_kind(prefix)
        if kind is None or kind.name != self.kind or not name:
            self.fail(f"{value!r} names no {self.name}: write the name of one", param, ctx)
        return name

    def shell_complete(
        self, ctx: click.Context, param: click.Parameter, incomplete: str
    ) -> list[click.shell_completion.CompletionItem]:
        """Every one that begins like this."""
        from click.shell_completion import CompletionItem

        return [CompletionItem(name) for name in fetch_object_names(ctx, [self.kind]) if name.startswith(incomplete)]


GROUP, NODE = ObjectNameParam("Group"), ObjectNameParam("Node")


def group_option(help_text: str) -> Callable[[_Command], _Command]:
    """``-g GROUP``; who thinks of namespaces may say ``-n``, and ``-A`` for what is so anyway."""

    def decorate(command: _Command) -> _Command:
        all_groups_option = click.option("-A", "--all-groups", is_flag=True, expose_value=False, hidden=True)
        return all_groups_option(
            click.option(
                "-g", "--group", "-n", "--namespace", "group", type=GROUP, default="", metavar="GROUP", help=help_text
            )(command)
        )

    return decorate


def argument_or_option(argument: str, option: str) -> str:
    """A name that may be given by its place or by an option. Raises ``UsageError`` for two different ones."""
    if argument and option and argument != option:
        raise click.UsageError(f"{argument} or {option}? name one")
    return argument or option
