"""Measure the CPU cost of the comparison of nodes, for the services that are installed on this machine.

    python -m bench.comparison [--groups 5] [--seconds 120]

The agent's reporter runs at its normal intervals against this machine's packages and configuration, which it only
reads. Each group has one process with a listening socket in its cgroup. The leader is replaced by a function that
decodes each request, so the transport is not measured. The benchmark fails if the cost is 0.5 % of a core or more.
Requires root, for cgroups and private configuration files.
"""

import argparse
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial

import anyio

from bench.monitors import cpu_seconds
from hasys.comparison.collector import Collector
from hasys.comparison.machine import Machine
from hasys.model.cluster_level import BASE_LEVEL
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.monitoring.fact_reporter import CHECK_SECONDS, FactReporter
from hasys.reconciler.monitoring.incomplete_checks import IncompleteChecks
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.util.worker import Worker
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

MAX_CPU_PERCENT = 0.5
"""The limit on CPU use, as a percentage of one core."""
SERVICES = ("mariadb", "postgresql", "nginx", "haproxy", "redis-server")


class FakeLeader:
    """Keeps the latest facts of each group, and counts the requests."""

    def __init__(self) -> None:
        self.reports: dict[str, api.GroupFacts] = {}
        self.requests = 0

    async def exchange(self, request: api.ExchangeFactsRequest) -> api.ExchangeFactsResponse:
        self.requests += 1
        received = api.ExchangeFactsRequest.FromString(request.SerializeToString())
        self.reports.update((report.group, report) for report in received.groups if not report.unchanged)
        return api.ExchangeFactsResponse(digest_key=b"benchmark")


def cluster_objects(services: Sequence[str]) -> Iterator[pb.Object]:
    """Yield a cluster with one group on two nodes for each service."""
    cluster = pb.Object()
    cluster.cluster.metadata.name, cluster.cluster.status.level = "bench", BASE_LEVEL
    yield cluster
    for service in services:
        group, metadata = pb.Group(metadata=pb.Metadata(name=service)), pb.Metadata(name="server", group=service)
        for node in ("n1", "n2"):
            group.spec.nodes.add(name=node)
        yield pb.Object(group=group)
        if service == "postgresql":
            version = max(os.listdir("/usr/lib/postgresql"))
            spec = pb.PostgreSQLSpec(cluster=f"{version}/main")
            yield pb.Object(postgresql=pb.PostgreSQL(metadata=metadata, spec=spec))
        else:
            unit = pb.SystemdUnitSpec(unit=f"{service}.service")
            yield pb.Object(systemd_unit=pb.SystemdUnit(metadata=metadata, spec=unit))


@contextmanager
def process_in(cgroup: Cgroup) -> Iterator[None]:
    """Run an idle process that listens on the loopback interface."""
    cgroup.create()
    script = "import signal, socket; listener = socket.create_server(('127.0.0.1', 0)); signal.pause()"
    with subprocess.Popen([sys.executable, "-c", script]) as process:
        try:
            cgroup.procs_file.write_text(str(process.pid))
            yield
        finally:
            process.kill()


def _count_own_cpu_seconds(_: Collector) -> float:
    return sum(cpu_seconds())


async def measure(services: Sequence[str], seconds: float, base: Cgroup) -> float:
    """Print the cost of the first collection and of the following ``seconds``, and return the latter in percent."""
    cache, leader = ObjectCache(), FakeLeader()
    cache.apply(WatchBatch([(obj, False) for obj in cluster_objects(services)], synced=True))
    worker = Worker(partial(Collector, Machine(), ("n1",)))
    reporter = FactReporter("n1", cache, worker, leader.exchange, base.path.name, IncompleteChecks(print))

    def count_cpu_seconds() -> float:
        return sum(cpu_seconds()) + worker.call(_count_own_cpu_seconds)

    started = sum(cpu_seconds())
    await reporter.report()
    first, requests = count_cpu_seconds(), leader.requests
    with anyio.move_on_after(seconds + CHECK_SECONDS / 2):
        await reporter.run()
    percent = 100 * (count_cpu_seconds() - first) / seconds
    for name, report in leader.reports.items():
        if not any(key.startswith("program:") for key in report.facts):
            raise SystemExit(f"{name} is not installed")
        print(f"{name}: {len(report.facts)} dependencies, {report.ByteSize() / 1024:.0f} KiB")
    print(f"first collection: {first - started:.2f} s of CPU time")
    print(f"afterwards: {percent:.2f} % of one core, {leader.requests - requests} requests in {seconds:g} s")
    return percent


def main() -> int:
    """Run the benchmark. Return 1 if the CPU limit is reached."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--groups", type=int, choices=range(1, len(SERVICES) + 1), default=len(SERVICES))
    parser.add_argument("--seconds", type=float, default=120.0)
    options = parser.parse_args()
    services, base = SERVICES[: options.groups], Cgroup(node_cgroup_path(f"bench-comparison-{os.getpid()}"))
    with ExitStack() as stack:
        stack.callback(base.remove)
        for service in services:
            stack.enter_context(process_in(Cgroup(base.path / service)))
        percent = anyio.run(measure, services, options.seconds, base)
    return 0 if percent < MAX_CPU_PERCENT else 1


if __name__ == "__main__":
    raise SystemExit(main())
