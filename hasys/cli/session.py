"""One command's conversation with the cluster: which server, how long, and the event loop around it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

import click

from hasys.api.schema.convert import parse_duration, seconds
from hasys.cli.context import context_path, require_context_path
from hasys.model.errors import TimedOut, Unreached

if TYPE_CHECKING:
    from hasys.api.client import Client  # at run time only when it is needed: the import takes its time

_Result = TypeVar("_Result")
_GRPC_POLLER = "PollerCompletionQueue"
ClusterClient: TypeAlias = "Client"
"""What a command speaks to."""


def connect() -> Client:
    """The cluster of the current context. Raises ``ConfigRefused`` naming the file when its settings are wrong."""
    from hasys.api.client import Client, load_context

    return Client(load_context(require_context_path()))


def run_with_client(task: Callable[[ClusterClient], Coroutine[Any, Any, _Result]]) -> _Result:
    """Run one conversation with the cluster to its end."""

    async def connect_and_run() -> _Result:
        asyncio.get_running_loop().set_exception_handler(_on_loop_exception)
        async with connect() as cluster:
            return await task(cluster)

    try:
        return asyncio.run(connect_and_run())
    except Unreached as error:
        from hasys.api.client import load_context
        from hasys.cli.reach import diagnose_unreachable

        cause = diagnose_unreachable(load_context(context_path()))
        raise Unreached(f"{error}: {cause}" if cause else str(error)) from None


def _on_loop_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """What a callback raised. gRPC tells the loop of an earlier conversation, which is closed, how that one ended
    (https://github.com/grpc/grpc/issues/25364): nobody waits for it."""
    if not (isinstance(context.get("exception"), RuntimeError) and _GRPC_POLLER in str(context.get("message"))):
        loop.default_exception_handler(context)


async def with_timeout(timeout: float, work: Awaitable[_Result], describe_pending: Callable[[], str]) -> _Result:
    """Await at most ``timeout`` seconds. Raises :class:`TimedOut` with what ``describe_pending`` says is under way."""
    try:
        async with asyncio.timeout(timeout):
            return await work
    except TimeoutError:
        raise TimedOut(f"timed out after {timeout:g}s: {describe_pending()}") from None


class DurationParam(click.ParamType[float]):
    """A duration as everywhere in hasys: ``500ms``, ``30s``, ``2m``."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        if isinstance(value, float):
            return value
        try:
            return seconds(parse_duration(str(value)))
        except ValueError as error:
            self.fail(str(error), param, ctx)


def timeout_option(default: str, purpose: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """``--timeout DURATION``."""
    return click.option(
        "--timeout",
        type=DurationParam(),
        default=default,
        show_default=True,
        metavar="DURATION",
        help=f"How long to wait {purpose}.",
    )
