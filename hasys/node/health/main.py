"""The ``hasys health run`` process, which answers ``GET /healthz/GROUP`` over plain HTTP with 200 or 503."""

import asyncio
import re
import signal

from hasys.api.client import Client, from_node_config
from hasys.config import NodeConfig
from hasys.linux.sd_notify import Notifier
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.model.log_format import log_to_stderr
from hasys.node.health.group_health import PermitCache, unhealthy_reason
from hasys.util.cancellation import run_until_cancelled
from hasys.util.http_server import HttpResponse, HttpServer
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_PATH = re.compile(r"/healthz/([a-z0-9][a-z0-9-]{0,62})")


class HealthChecker:
    """Answers health checks from the stored groups and the guard's permits."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._groups: dict[str, pb.Group] = {}
        self._permits = PermitCache(config.guard_socket)

    def on_watch_response(self, response: api.WatchResponse) -> None:
        """Update the groups from a watch response."""
        for change in response.changes:
            group = change.object.group
            if change.type == api.WatchResponse.DELETED:
                self._groups.pop(group.metadata.name, None)
            elif change.object.HasField("group"):
                self._groups[group.metadata.name] = group

    async def handle_http_request(self, path: str) -> HttpResponse:
        """Return the HTTP response for a request path."""
        match = _PATH.fullmatch(path)
        if match is None:
            return HttpResponse(404, b"not found; this server provides only /healthz/GROUP\n")
        name, node = match[1], self._config.name
        permits = await self._permits.get()
        reason = (
            "the guard does not respond" if permits is None else unhealthy_reason(name, node, self._groups, permits)
        )
        if reason:
            return HttpResponse(503, f"{name} does not serve on {node}: {reason}\n".encode())
        return HttpResponse(200, f"{name} serves on {node}\n".encode())


async def serve(config: NodeConfig, stop: asyncio.Event) -> None:
    """Answer health checks until ``stop`` is set."""
    settings = config.health
    assert settings is not None, "checked by run"
    checker = HealthChecker(config)
    async with Client(from_node_config(config), lasting=True) as client, asyncio.TaskGroup() as tasks:

        async def watch_groups() -> None:
            async for response in client.watch(["Group"]):
                checker.on_watch_response(response)

        endpoint = HttpServer(checker.handle_http_request, settings.address, settings.port, "health")
        running = [
            tasks.create_task(run_until_cancelled("watch", watch_groups)),
            tasks.create_task(run_until_cancelled("endpoint", endpoint.run)),
            tasks.create_task(Notifier.from_environment().run_watchdog_pings(asyncio.sleep)),
        ]
        await stop.wait()
        for task in running:
            task.cancel()


async def _serve_until_signal(config: NodeConfig) -> None:
    stop = asyncio.Event()
    for signum in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signum, stop.set)
    await serve(config, stop)


def run(config: NodeConfig) -> None:
    """Run the process that answers HTTP health checks. Raises ``ConfigRefused`` if node.yaml does not enable it."""
    log_to_stderr(config.log.format, "health", config.name)
    if config.health is None or not config.me.runs_groups:
        raise ConfigRefused(
            msg("health_endpoint.not_configured", t"{config.path}: health is not set; see 'hasys help load-balancing'")
        )
    asyncio.run(_serve_until_signal(config))
