"""Test the gRPC health service, from which probes and load balancers learn which members serve calls."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from hasys.api.client.tls import CHANNEL_OPTIONS, TlsIdentity
from tests.support.api.cluster import Cluster, running_cluster

pytestmark = pytest.mark.anyio
SERVING, NOT_SERVING = health_pb2.HealthCheckResponse.SERVING, health_pb2.HealthCheckResponse.NOT_SERVING
TIMEOUT_SECONDS = 30.0


@asynccontextmanager
async def health_stub(cluster: Cluster, name: str) -> AsyncIterator[Any]:
    files = cluster.authority.issue("admin", "admin")
    credentials = TlsIdentity(files.ca, files.certificate, files.key).client_credentials()
    target = cluster.context(files, name).servers[0]
    async with grpc.aio.secure_channel(target, credentials, options=list(CHANNEL_OPTIONS)) as channel:
        yield health_pb2_grpc.HealthStub(channel)


async def serving_status(stub: Any, service: str = "") -> int:
    response = await stub.Check(health_pb2.HealthCheckRequest(service=service), timeout=TIMEOUT_SECONDS)
    return int(response.status)


async def test_member_without_quorum_serves_only_status(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.api.server.forwarding.LEADERLESS_SECONDS", 0.0)
    async with running_cluster(tmp_path) as cluster, health_stub(cluster, "n2") as stub:
        assert await serving_status(stub) == await serving_status(stub, "hasys.v1.Resources") == SERVING
        watched = stub.Watch(health_pb2.HealthCheckRequest(), timeout=TIMEOUT_SECONDS)
        assert (await watched.read()).status == SERVING
        cluster.elect(None)
        assert await serving_status(stub) == await serving_status(stub, "hasys.v1.Resources") == NOT_SERVING
        assert await serving_status(stub, "hasys.v1.Status") == SERVING
        assert (await watched.read()).status == NOT_SERVING
        cluster.elect("n1")
        assert await serving_status(stub) == SERVING
        watched.cancel()


async def test_removed_member_reports_not_serving_while_others_serve(tmp_path: Path) -> None:
    async with (
        running_cluster(tmp_path) as cluster,
        health_stub(cluster, "n3") as removed,
        health_stub(cluster, "n2") as other,
    ):
        cluster.members["n3"].engine.simulate_removal()
        states = await asyncio.gather(serving_status(removed), serving_status(other))
        assert states == [NOT_SERVING, SERVING]
