"""Add the real Nodes service to a simulated cluster, for the calls that examine one machine."""

from collections.abc import AsyncIterator, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from hasys.api.server.call_context import CallContext, service_methods
from hasys.api.server.node_diagnostics_service import NodesService
from hasys.api.server.stream_limits import StreamLimiter
from hasys.v1 import api_pb2 as api
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.store.controller_harness import config


async def _inspect_in_thread(call: CallContext, inspect: Callable[[], Any]) -> Any:
    """Wait for the thread without yielding, because virtual time would otherwise skip to the timeout."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(inspect).result()


def serve_nodes(cluster: SimulatedCluster) -> None:
    """Let the node that a request names serve it. Every node examines this machine."""

    def route(path: str) -> Any:
        async def serve(request: Any, call: CallContext) -> Any:
            service = NodesService(replace(config(), name=request.node), StreamLimiter(), cluster.machine)
            service._inspect_ocf_agents = _inspect_in_thread  # type: ignore[method-assign]
            handlers: dict[str, Any] = {method.path: method.serve for method in service_methods(service, "Nodes")}
            return await handlers[path](request, call)

        return SimpleNamespace(serve=serve)

    for name in ("TryMonitor", "ListOcfAgents", "DescribeOcfAgent"):
        cluster.methods[f"/hasys.v1.Nodes/{name}"] = route(f"/hasys.v1.Nodes/{name}")


def serve_monitor_checks(cluster: SimulatedCluster, errors: Mapping[str, str] | None = None) -> None:
    """Like :func:`serve_nodes`, but without the process that runs a check. It fails on the nodes in ``errors``."""

    @asynccontextmanager
    async def run_helper(service: NodesService, *_: str, **__: bool) -> AsyncIterator[SimpleNamespace]:
        async def communicate(objects: bytes) -> tuple[bytes, None]:
            error = (errors or {}).get(node := service._config.name, "")
            response = api.TryMonitorResponse(node=node, trouble=error, detail="" if error else "12 ms")
            response.took.FromMilliseconds(20)
            return response.SerializeToString(), None

        yield SimpleNamespace(communicate=communicate, returncode=0)

    cluster.patch.setattr(NodesService, "_run_diagnostics_helper", run_helper)
    serve_nodes(cluster)
