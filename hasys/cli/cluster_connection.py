"""The connection of a command to the cluster: creating the client, running the event loop, and applying timeouts."""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, cast

import click

from hasys.api.schema.protobuf_time_conversion import parse_duration, seconds
from hasys.cli.cluster_context_selection import context_path, require_context_path
from hasys.model.coded_messages import concat
from hasys.model.errors import NoMajority, Unreached
from hasys.portable import IS_WINDOWS
from hasys.util import grpc_event_loop
from hasys.util.commands import IdleTimeout

if TYPE_CHECKING:
    from hasys.api.client import Client  # Slow to import, so it is loaded only on use.

type ClusterClient = Client
"""The API client type, for use in annotations without importing the client."""


def connect() -> Client:
    """Return a client for the current context.

    Raises ``ConfigRefused``, naming the file, if its settings are invalid.
    """
    from hasys.api.client import Client, load_context

    return Client(load_context(require_context_path()))


def run_with_client[Result](task: Callable[[ClusterClient], Coroutine[Any, Any, Result]]) -> Result:
    """Run ``task`` with a client in a new event loop, and return its result.

    If no server is reachable, the probable cause is added to the ``Unreached`` error.
    """

    async def connect_and_run() -> Result:
        async with connect() as cluster:
            return await task(cluster)

    try:
        return grpc_event_loop.run(connect_and_run())
    except Unreached as error:
        from hasys.api.client import load_context
        from hasys.cli.connection_diagnosis import diagnose_unreachable

        cause = diagnose_unreachable(load_context(context_path()))
        raise Unreached(concat(error, ": ", cause) if cause else str(error)) from None


def run_even_alone[Result](task: Callable[[ClusterClient], Coroutine[Any, Any, Result]]) -> Result:
    """Like :func:`run_with_client`, but without a majority, run ``task`` again with this machine's agent.

    Use it for a task that changes no object. See :mod:`hasys.node.recovery.local_client`.
    """
    try:
        return run_with_client(task)
    except (NoMajority, Unreached) as refusal:
        if IS_WINDOWS:
            raise
        return grpc_event_loop.run(_run_with_agent(task, refusal))


async def _run_with_agent[Result](
    task: Callable[[ClusterClient], Coroutine[Any, Any, Result]], refusal: Exception
) -> Result:
    from hasys.api.client import Client, load_context
    from hasys.node.recovery.local_client import LocalClient, find_holding_agent

    context = load_context(context_path())
    if (state := await find_holding_agent(context)) is None:
        raise refusal
    async with Client(context) as servers:
        return await task(cast("Client", LocalClient(servers, state, refusal)))


class DurationParam(click.ParamType[float]):
    """A click parameter type that converts a duration such as ``500ms``, ``30s`` or ``2m`` to seconds."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        if isinstance(value, float):
            return value
        try:
            return seconds(parse_duration(str(value)))
        except ValueError as error:
            self.fail(str(error), param, ctx)


def relax_default_timeout(ctx: click.Context, param: click.Parameter, value: float) -> float:
    """Let a long start or stop outlast the default timeout. One that the user has given stays a fixed limit."""
    is_default = ctx.get_parameter_source(param.name or "") in (None, click.core.ParameterSource.DEFAULT)
    return IdleTimeout(value) if is_default else value


def timeout_option(default: str, purpose: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Return the ``--timeout DURATION`` option. ``purpose`` completes the help text "How long to wait ..."."""
    return click.option(
        "--timeout",
        type=DurationParam(),
        default=default,
        callback=relax_default_timeout,
        show_default=True,
        metavar="DURATION",
        help=f"How long to wait {purpose}.",
    )
