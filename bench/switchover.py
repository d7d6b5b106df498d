"""Count the client errors in switchovers of a module, and measure how much of each switchover is hasys's own.

    python -m bench.switchover [--module nginx] [--module mariadb] [--runs 10] [--timeline]

Requires root and the Debian packages of the module's test. ``--module all`` selects every module that can run here.

After the leader's decision the old node *prepares* the stop, while the service still runs. The *outage* lasts from the
beginning of the first resource's stop until the last service has started and the address is up. The *service's share*
is the time in which one of its programs was stopping or starting. systemd reports that time for a unit, and hasys's
events do for the other kinds. For PostgreSQL, that includes the queries and store updates with which hasys promotes it.
Everything else is *hasys's share*.

During the switchovers of a web server, a client opens a connection every 10 ms, sends one request and never retries.
"""

import argparse
import asyncio
import json
import statistics
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from bench.failover import describe_host, format_table
from hasys.lab import database
from hasys.lab.lab import missing
from hasys.lab.played import PROGRESS, Play, missing_packages, staged
from hasys.lab.shell import enter_netns
from hasys.modules.builtin import builtin_modules
from hasys.modules.definition import Module
from hasys.modules.test_spec import ModuleTest, parse_tests

Interval = tuple[float, float]
"""A beginning and an end, in seconds of the wall clock, which all machines of a lab share."""

REQUEST_PERIOD_SECONDS = 0.01
REQUEST_TIMEOUT_SECONDS = 30.0
WEB_SERVERS = ("nginx", "apache")
_PROGRAM_KINDS = ("Command", "PostgreSQL", "Share")
"""The kinds whose whole start and stop count for the service, because they consist of calls of its programs."""
_POSTGRESQL_TEST = ModuleTest(
    write="true",
    kill="postgres",
    packages=("postgresql",),
    server=f"""
pg_dropcluster {database.version()} main || true
pg_createcluster {database.version()} main
systemctl daemon-reload
systemctl start postgresql@{database.version()}-main
""",
)


@dataclass(frozen=True, slots=True)
class Switchover:
    """The duration of one switchover and its parts, in seconds."""

    preparation: float
    """The time before the first resource began to stop, including the wait for requests in flight."""
    stop: float
    """The time in which a program of the service was stopping."""
    start: float
    """The time in which a program of the service was starting."""
    outage: float

    @property
    def own(self) -> float:
        return self.outage - self.stop - self.start


class WebClient:
    """Sends HTTP requests at a fixed rate, each on a new connection, and counts their outcomes."""

    def __init__(self, netns: str, address: str) -> None:
        self.outcomes = Counter[str]()
        self.errors: list[tuple[Interval, str]] = []
        self.slowest = 0.0
        """The longest time that a successful request took, in seconds."""
        self._netns, self._address = netns, address
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop sending requests, and wait for those in flight."""
        self._stop.set()
        self._thread.join()

    def _run(self) -> None:
        enter_netns(self._netns)
        asyncio.run(self._send_requests())

    async def _send_requests(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            while not self._stop.is_set():
                tasks.create_task(self._count_request())
                await asyncio.sleep(REQUEST_PERIOD_SECONDS)

    async def _count_request(self) -> None:
        began = time.time()
        try:
            response = await asyncio.wait_for(self._request(), REQUEST_TIMEOUT_SECONDS)
            outcome = "answered" if response.startswith(b"HTTP/1.1 200") else "failed"
        except ConnectionRefusedError:
            outcome = "refused"
        except ConnectionError:
            outcome = "reset"
        except OSError:
            outcome = "failed"
        self.outcomes[outcome] += 1
        if outcome == "answered":
            self.slowest = max(self.slowest, time.time() - began)
        else:
            self.errors.append(((began, time.time()), f"request {outcome}"))

    async def _request(self) -> bytes:
        reader, writer = await asyncio.open_connection(self._address, 80)
        try:
            writer.write(b"GET /files/ HTTP/1.0\r\n\r\n")
            return await reader.read()
        finally:
            writer.close()


def list_module_tests() -> dict[str, tuple[Module, ModuleTest]]:
    """Return the test of each program that a module stops and starts in a switchover, by the program's name."""
    modules = builtin_modules()
    tests = {
        (test.title or module.name).lower(): (module, test)
        for module in modules.values()
        if module.name not in ("farm", "kvm")
        for test in parse_tests(module)
    }
    podman, test = tests["podman"]  # The test's container ignores SIGTERM, which would add 30 s to every run.
    tests["podman"] = (
        podman,
        replace(test, server=test.server.replace("podman create", "podman create --stop-signal 9")),
    )
    return tests | {"postgresql": (modules["postgresql"], _POSTGRESQL_TEST)}


def covered_seconds(intervals: Iterable[Interval]) -> float:
    """Return the time that lies in at least one of the intervals."""
    total, reached = 0.0, 0.0
    for begin, end in sorted(intervals):
        total += max(0.0, end - max(begin, reached))
        reached = max(reached, end)
    return total


def pin_units(play: Play, units: Sequence[str]) -> None:
    """Keep systemd from unloading the units when they stop, which would discard their timestamps."""
    text = f"[Unit]\nDefaultDependencies=no\nAfter={' '.join(units)}\n"
    for node in play.cluster.nodes:
        script = "cat >/run/systemd/system/pin.target && systemctl start pin.target"
        play.cluster.machine(node).run("sh", "-c", script, feed=text)


def read_unit_intervals(play: Play, node: str, units: Sequence[str], begin: str, end: str) -> list[Interval]:
    """Return for each unit the time between two of its timestamps, such as ``ActiveExit`` and ``InactiveEnter``."""
    offset, intervals = time.time() - time.monotonic(), []
    for unit in units:
        names = [f"{name}TimestampMonotonic" for name in (begin, end)]
        output = play.cluster.machine(node).run("systemctl", "show", f"--property={','.join(names)}", unit)
        values = dict(line.split("=") for line in output.split())
        intervals.append((offset + int(values[names[0]]) / 1e6, offset + int(values[names[1]]) / 1e6))
    return intervals


def event_interval(event: Mapping[str, Any]) -> Interval:
    """Return the interval that an event measures."""
    end = datetime.fromisoformat(event["time"]).timestamp()
    return end - parse_seconds(event["duration"] or "0s"), end


def parse_seconds(text: str) -> float:
    return float(text[:-2]) / 1000 if text.endswith("ms") else float(text.removesuffix("s"))


def analyze(
    events: Sequence[Mapping[str, Any]],
    resources: Mapping[str, Mapping[str, Any]],
    stops: list[Interval],
    starts: list[Interval],
) -> Switchover:
    """Divide a switchover into its parts. ``stops`` and ``starts`` are the intervals of its systemd units."""
    address_ends = []
    for event in events:
        resource, (begin, end) = resources.get(event["regarding"]["name"], {}), event_interval(event)
        kind = resource.get("kind")
        if event["reason"] == "ResourceStopped" and kind in ("Application", *_PROGRAM_KINDS):
            stops.append((begin, end))
        elif event["reason"] == "ResourceStarted" and kind in _PROGRAM_KINDS:
            starts.append((begin, end))
        elif event["reason"] == "ResourceStarted" and kind == "Application":  # hasys then watched it for startTime.
            starts.append((begin, end - parse_seconds(resource["spec"]["restart"]["startTime"])))
        elif event["reason"] == "ResourceStarted" and kind == "VirtualIP":
            address_ends.append(end)
    began = min(event_interval(event)[0] for event in events if event["reason"] == "ResourceStopped")
    outage = max(*address_ends, *(end for _, end in starts), 0.0) - began
    return Switchover(began - event_interval(events[0])[1], covered_seconds(stops), covered_seconds(starts), outage)


def print_timeline(events: Sequence[Mapping[str, Any]], steps: Iterable[tuple[Interval, str]]) -> None:
    """Print the events of a switchover, and those of the other ``steps`` that ended among them."""
    origin = event_interval(events[0])[1]
    lines = [(event_interval(event), f"{event['reason']} {event['regarding']['name']}") for event in events]
    lines += [step for step in steps if origin <= step[0][1] <= event_interval(events[-1])[1]]
    for (begin, end), text in sorted(lines, key=lambda line: line[0][1]):
        print(f"{(begin - origin) * 1000:7.0f} to {(end - origin) * 1000:5.0f} ms  {text}")
    print(flush=True)


def measure(play: Play, client: WebClient | None, runs: int, seconds: float, *, timeline: bool) -> list[Switchover]:
    """Switch the installed module over ``runs`` times, or as often as ``seconds`` allow."""
    cluster = play.cluster
    items = json.loads(cluster.hasys("config", "get", "all", "-g", play.group, "-o", "json"))["items"]
    resources = {item["metadata"]["name"]: item for item in items}
    units = [item["spec"]["unit"] for item in items if item["kind"] == "SystemdUnit"]
    pin_units(play, units)
    deadline = time.monotonic() + seconds
    unit_intervals: list[tuple[list[Interval], list[Interval]]] = []
    while len(unit_intervals) < runs and time.monotonic() < deadline:
        previous = play.active
        cluster.hasys("switchover", play.group, timeout=PROGRESS)
        play.whole()
        stops = read_unit_intervals(play, previous, units, "ActiveExit", "InactiveEnter")
        unit_intervals.append((stops, read_unit_intervals(play, play.active, units, "InactiveExit", "ActiveEnter")))
    events = json.loads(cluster.hasys("events", play.group, "--limit", "5000", "-o", "json"))
    firsts = [n for n, event in enumerate(events) if event["reason"] == "MoveStarted"][-len(unit_intervals) :]
    switchovers = []
    for first, last, (stops, starts) in zip(firsts, [*firsts[1:], None], unit_intervals[-len(firsts) :], strict=True):
        if timeline:
            steps = [(interval, "systemd stopped a unit") for interval in stops]
            steps += [(interval, "systemd started a unit") for interval in starts]
            print_timeline(events[first:last], [*steps, *(client.errors if client else ())])
        switchovers.append(analyze(events[first:last], resources, stops, starts))
    return switchovers


def run_module(name: str, module: Module, test: ModuleTest, args: argparse.Namespace) -> list[str]:
    """Install a module in a new lab, measure its switchovers, and return its row of the table."""
    with staged(module, module.name, test) as play:
        play.prepare()
        play.install("--yes")
        play.whole()
        address = play.answers["address"].partition("/")[0]
        client = WebClient(play.cluster.lab.client.netns, address) if name in WEB_SERVERS else None
        try:
            switchovers = measure(play, client, args.runs, args.seconds, timeline=args.timeline)
        finally:
            if client is not None:
                client.close()
    parts = ([getattr(one, part) for one in switchovers] for part in ("preparation", "outage", "stop", "start", "own"))
    seconds = [*map(statistics.median, parts), max(one.own for one in switchovers)]
    row = [name, str(len(switchovers)), *(f"{value * 1000:.0f} ms" for value in seconds)]
    if client is None:
        return [*row, *[""] * 5]
    counts = (client.outcomes[outcome] for outcome in ("answered", "refused", "reset", "failed"))
    return [*row, *map(str, counts), f"{client.slowest:.2f} s"]


def main() -> int:
    tests = list_module_tests()
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--module", action="append", choices=[*tests, "all"], help="default: nginx and mariadb")
    parser.add_argument("--runs", type=int, default=10, help="switchovers of each module")
    parser.add_argument("--seconds", type=float, default=3600, help="time limit for the switchovers of each module")
    parser.add_argument("--timeline", action="store_true", help="print the steps of every switchover")
    args = parser.parse_args()
    if reason := missing():
        parser.error(reason)
    names = args.module or ["nginx", "mariadb"]
    rows = []
    for name in tests if "all" in names else names:
        module, test = tests[name]
        if packages := missing_packages(test.packages):
            print(f"{name} is skipped; apt install {' '.join(packages)}", file=sys.stderr)
        else:
            rows.append(run_module(name, module, test, args))
    header = ["module", "runs", "preparation", "outage", "service stops", "service starts", "hasys", "hasys at most"]
    print(describe_host())
    print(format_table([*header, "answered", "refused", "reset", "failed", "slowest"], rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
