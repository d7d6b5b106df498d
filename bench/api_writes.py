"""Measure durable writes through the API of a running cluster, first sequential and then concurrent.

    python -m bench.api_writes [--context DIR/client/client.yaml] [--seconds 5] [--clients 64] [--json FILE]

Without ``--context``, the benchmark starts its own three stores on loopback (``bench/loopback.py``).

Each write is an apply that changes one Delay in a temporary group. In the last phase, each apply changes ``--batch``
Delays. A write counts when its response arrives, which means that it is on disk on a majority and has been applied.

The clients are coroutines that share ``--connections`` connections in one process. That process shares the machine with
any servers that run on it, so report the hardware together with the results. The single client uses the client library.
The concurrent clients call the leader through bare gRPC stubs, which leaves the CPU to the servers.
"""

import argparse
import asyncio
import json
import os
import platform
import statistics
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, nullcontext
from pathlib import Path
from typing import Any

import grpc

from bench.loopback import LoopbackCluster
from hasys.api.client import Client, Context, load_context
from hasys.api.client.tls import TlsIdentity
from hasys.api.schema.kinds import Ref
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

GROUP = "bench-writes"
BATCH_CLIENTS = 4
"""The number of concurrent clients in the batched phase."""


ApplyFunction = Callable[[Sequence[pb.Object]], Awaitable[object]]
"""A function that applies objects, through either the client library or a bare gRPC stub."""


def make_delay(number: int, nanos: int) -> pb.Object:
    """Return a Delay object. Changing its duration makes each write a real change."""
    obj = pb.Object()
    obj.delay.metadata.name = f"d{number}"
    obj.delay.metadata.group = GROUP
    obj.delay.spec.duration.nanos = nanos
    return obj


async def run_writer(write: ApplyFunction, number: int, batch: int, deadline: float, latencies: list[float]) -> None:
    """Write sequentially as one client until ``deadline``, and record the latency of each write."""
    objects = [make_delay(number * batch + i, 0) for i in range(batch)]
    while (start := time.perf_counter()) < deadline:
        for obj in objects:
            obj.delay.spec.duration.nanos += 1
        await write(objects)
        latencies.append(time.perf_counter() - start)


async def measure(
    writers: Sequence[ApplyFunction], count: int, seconds: float, cluster: LoopbackCluster | None, batch: int = 1
) -> dict[str, float | dict[str, float]]:
    """Run ``count`` concurrent clients and return the write rate, the latencies and the CPU cost.

    Latencies and the CPU time per object of each process are in milliseconds.
    """
    latencies: list[float] = []
    store_cpu_before = cluster.cpu_seconds() if cluster else {}
    start = time.perf_counter()
    client_cpu_before = time.process_time()
    deadline = start + seconds
    await asyncio.gather(*(run_writer(writers[i % len(writers)], i, batch, deadline, latencies) for i in range(count)))
    elapsed = time.perf_counter() - start
    object_count = batch * len(latencies)
    latencies.sort()
    return {
        "clients": count,
        "batch": batch,
        "writes": object_count,
        "per_second": object_count / elapsed,
        "median_ms": statistics.median(latencies) * 1e3,
        "p99_ms": latencies[int(len(latencies) * 0.99)] * 1e3,
        "worst_ms": latencies[-1] * 1e3,
        "cpu_ms": {
            "clients": (time.process_time() - client_cpu_before) / object_count * 1e3,
            **{
                n: (t - store_cpu_before[n]) / object_count * 1e3
                for n, t in (cluster.cpu_seconds() if cluster else {}).items()
            },
        },
    }


async def connect_stubs(
    client: Client, context: Context, connections: int, stack: AsyncExitStack
) -> list[ApplyFunction]:
    """Open ``connections`` connections to the leader and return a bare ``Apply`` stub for each."""
    leader = (await client.status()).cluster.leader
    node = (await client.get("Node", leader)).node
    address = node.spec.addresses[0]
    target = f"[{address}]:{node.spec.api_port}" if ":" in address else f"{address}:{node.spec.api_port}"
    credentials = TlsIdentity(context.ca, context.certificate, context.key).client_credentials()
    return [await _open_stub(target, credentials, stack) for _ in range(connections)]


async def _open_stub(target: str, credentials: grpc.ChannelCredentials, stack: AsyncExitStack) -> ApplyFunction:
    options = ("grpc.use_local_subchannel_pool", 1)  # do not share the connection
    channel = await stack.enter_async_context(grpc.aio.secure_channel(target, credentials, options=[options]))
    call = channel.unary_unary(
        "/hasys.v1.Resources/Apply", api_pb2.ApplyRequest.SerializeToString, api_pb2.ApplyResponse.FromString
    )

    async def write(objects: Sequence[pb.Object]) -> None:
        response = await call(api_pb2.ApplyRequest(objects=objects))
        assert all(result.action != "unchanged" for result in response.results)

    return write


async def create_group(client: Client) -> None:
    """Create the group that receives the writes. Its failover mode is Manual, so that no node starts it."""
    nodes = [obj.node for obj in (await client.list("Node")).objects]
    group = pb.Object()
    group.group.metadata.name = GROUP
    group.group.spec.failover.mode = pb.Failover.Manual
    group.group.spec.nodes.add(name=next(n.metadata.name for n in nodes if n.spec.role != pb.NodeSpec.Witness))
    await client.apply([group])


async def run(arguments: argparse.Namespace, cluster: LoopbackCluster | None) -> list[dict[str, Any]]:
    """Create the group, run the three phases, and delete the group."""
    context = load_context(cluster.context if cluster else arguments.context)
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(Client(context))
        await create_group(client)
        try:
            stubs = await connect_stubs(client, context, arguments.connections, stack)
            return [
                await measure([client.apply], 1, arguments.seconds, cluster),
                await measure(stubs, arguments.clients, arguments.seconds, cluster),
                await measure(stubs, BATCH_CLIENTS, arguments.seconds, cluster, arguments.batch),
            ]
        finally:
            await client.delete(Ref("Group", "", GROUP))


def main() -> None:
    """Parse the command line, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(description="Durable writes through the API of a running cluster.")
    parser.add_argument("--context", type=Path, help="client.yaml of the cluster; default: one made for this run")
    parser.add_argument(
        "--profile", type=Path, help="a directory for a cProfile dump of each store that this benchmark starts"
    )
    parser.add_argument("--seconds", type=float, default=5.0)
    parser.add_argument("--clients", type=int, default=64)
    parser.add_argument("--connections", type=int, default=4)
    parser.add_argument("--batch", type=int, default=100)
    parser.add_argument("--json", type=Path)
    arguments = parser.parse_args()
    load = os.getloadavg()[0]
    with nullcontext() if arguments.context else LoopbackCluster(arguments.profile) as cluster:
        results = asyncio.run(run(arguments, cluster))
    print(f"{os.cpu_count()} cores, {platform.platform()}, Python {platform.python_version()}, load before {load:.1f}")
    for result in results:
        print(
            f"{result['clients']:3.0f} clients, {result['batch']:3.0f} in each: {result['per_second']:7.0f} writes/s,"
            f" median {result['median_ms']:.2f} ms, p99 {result['p99_ms']:.2f} ms, worst {result['worst_ms']:.1f} ms"
            f" (ms of processor per object: {', '.join(f'{n} {ms:.2f}' for n, ms in result['cpu_ms'].items())})"
        )
    if arguments.json:
        data: dict[str, Any] = {"machine": platform.platform(), "cores": os.cpu_count(), "results": results}
        arguments.json.write_text(json.dumps(data, indent=2))


if __name__ == "__main__":
    main()
