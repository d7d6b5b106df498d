"""Measure the CPU cost of fifty monitors of all kinds on a machine with a thousand extra processes.

The monitors run at their default interval against the real kernel, in the same way as in the agent. The benchmark
prints the CPU use of this process and of the commands that it runs, as a percentage of one core. It fails if the total
is 3 % or more. Requires root, for cgroups and ping.
"""

import argparse
import os
import resource
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import anyio

from hasys.linux.netlink import Link
from hasys.monitors.base import CheckContext
from hasys.monitors.check_factory import CheckFactory, check_schedule, evaluation_policy, with_defaults
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.monitors.monitor_state_machine import Verdict
from hasys.monitors.task import MonitorCallbacks, MonitorTask
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

MAX_CPU_PERCENT = 3.0
"""The limit on CPU use, as a percentage of one core."""
IDLE_PROCESSES = 1000


class FakeAgentState:
    """An agent state in which everything is healthy."""

    def link(self, name: str) -> Link | None:
        return Link(name, 2, b"", up=True, carrier=True)

    def interface_of(self, address: str) -> str:
        return "eth0"

    def virtual_ips(self, group: str) -> Mapping[str, str]:
        return {"ip": "10.0.0.1"}

    def replicated_volumes(self, group: str) -> Mapping[str, tuple[str, str]]:
        return {}

    def group_status(self, name: str) -> pb.GroupStatus | None:
        return pb.GroupStatus(phase="Running", assignment=pb.Assignment(node="n1"))

    async def check_own_processes(self) -> Mapping[str, str]:
        return {"Guard": "", "Store": ""}


def monitor_specs(web_port: int) -> Iterator[mpb.MonitorSpec]:
    """Yield fifty monitors in a mix that is typical of a busy server. More than half check processes."""
    for number in range(15):
        yield mpb.MonitorSpec(process=mpb.ProcessMonitor(names=["sleep", f"none-{number}"], need=mpb.Any))
        yield mpb.MonitorSpec(process=mpb.ProcessMonitor(patterns=["*sleep 86400*"]))
    for _ in range(3):
        yield mpb.MonitorSpec(process_count=mpb.ProcessCountMonitor(name="sleep", minimum=1))
        yield mpb.MonitorSpec(tcp=mpb.TcpMonitor(port=web_port))
        yield mpb.MonitorSpec(mount=mpb.MountMonitor(paths=["/"], read_only_allowed=True))
    for _ in range(2):
        yield mpb.MonitorSpec(http=mpb.HttpMonitor(url=f"http://127.0.0.1:{web_port}/"))
        yield mpb.MonitorSpec(ping=mpb.PingMonitor(addresses=["127.0.0.1"]))
        yield mpb.MonitorSpec(script=mpb.ScriptMonitor(command=["true"]))
    yield mpb.MonitorSpec(volume=mpb.VolumeMonitor(path="/", used_limit=100))
    yield mpb.MonitorSpec(cpu=mpb.LoadMonitor(limit=100))
    yield mpb.MonitorSpec(memory=mpb.LoadMonitor(limit=100))
    yield mpb.MonitorSpec(traffic=mpb.TrafficMonitor(interface="lo", minimum=0))
    yield mpb.MonitorSpec(network=mpb.NetworkMonitor(interfaces=["eth0"]))


@contextmanager
def background_processes() -> Iterator[int]:
    """Run the idle processes and a web server, and yield the server's port."""
    children = [subprocess.Popen(["sleep", "86400"]) for _ in range(IDLE_PROCESSES)]
    port = 20_000 + os.getpid() % 10_000
    devnull = subprocess.DEVNULL
    command = [sys.executable, "-m", "http.server", str(port), "--bind", "127.0.0.1", "--directory", "/proc/net"]
    children.append(subprocess.Popen(command, stdout=devnull, stderr=devnull))
    try:
        yield port
    finally:
        for child in children:
            child.kill()
        for child in children:
            child.wait()


def cpu_seconds() -> tuple[float, float]:
    """Return the CPU seconds used by this process and by the commands that it has run."""
    own, children = resource.getrusage(resource.RUSAGE_SELF), resource.getrusage(resource.RUSAGE_CHILDREN)
    return own.ru_utime + own.ru_stime, children.ru_utime + children.ru_stime


async def measure(seconds: float, web_port: int, base: Cgroup) -> tuple[float, float, int, int]:
    """Run the monitors for ``seconds``.

    Return the percentage of one core used by this process and by its commands, the number of monitors, and the number
    of healthy monitors.
    """
    factory = CheckFactory()
    monitors = []
    for number, spec in enumerate(monitor_specs(web_port)):
        spec = with_defaults(spec)
        commands = MonitorCommandRunner(Cgroup(base.path / f"m{number}"))
        check = factory.create(spec, CheckContext("web", f"m{number}", commands, FakeAgentState(), "n1"))
        callbacks = MonitorCallbacks(
            _ignore_verdict, lambda reason, cause: None, lambda: None, lambda value, unit: None, _return_empty
        )
        monitors.append(MonitorTask(check, evaluation_policy(spec), check_schedule(spec), callbacks))
    async with anyio.create_task_group() as tasks:
        for monitor in monitors:
            tasks.start_soon(monitor.run)
        await anyio.sleep(11)  # two rounds, so that one-time reads are done
        before = cpu_seconds()
        await anyio.sleep(seconds)
        after = cpu_seconds()
        tasks.cancel_scope.cancel()
    own, children = (100 * (last - first) / seconds for first, last in zip(before, after, strict=True))
    return own, children, len(monitors), sum(w.verdict.state.value == "Ok" for w in monitors)


def _ignore_verdict(verdict: Verdict) -> None:
    return


async def _return_empty() -> str:
    return ""


def main() -> int:
    """Run the benchmark. Return 1 if the CPU limit is reached or a monitor is unhealthy."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=60.0)
    seconds = parser.parse_args().seconds
    base = Cgroup(Path(node_cgroup_path(f"bench-monitors-{os.getpid()}")))
    with background_processes() as web_port:
        processes = sum(name.isdecimal() for name in os.listdir("/proc"))
        own, children, monitors, healthy = anyio.run(measure, seconds, web_port, base)
    base.remove()
    print(f"{monitors} monitors ({healthy} healthy) every 5 s, {processes} processes, {seconds:g} s:")
    print(f"  {own:.2f} % of one core for the monitors, {children:.2f} % for the commands that they run")
    return 0 if own + children < MAX_CPU_PERCENT and healthy == monitors else 1


if __name__ == "__main__":
    raise SystemExit(main())
