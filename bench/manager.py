"""Measure the web manager with 500 groups in 50 clusters and 20 browsers.

    python -m bench.manager [--seconds 30]

One process simulates the API of all clusters. It serves complete status responses, with five changes per second in
total and new metrics for each node every three seconds. 19 of the browsers are programs that read the live stream. The
last is Debian's Chromium, which reports when a change has become text on the page. All processes share this machine, so
report the hardware together with the results.
"""

import argparse
import asyncio
import itertools
import json
import multiprocessing
import os
import random
import signal
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import grpc
import psutil
import websockets
from playwright.sync_api import CDPSession, Page, sync_playwright

from hasys.api.client.tls import SERVER_OPTIONS, TlsIdentity
from hasys.manager.auth.accounts import AccountStore
from hasys.manager.auth.sessions import SessionStore
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.v1 import manager_pb2
from hasys.node.certificates.pki import CertificateAuthority
from hasys.node.creation.cluster_directory import write_client_dir
from hasys.util.files import create_and_sync_file
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

CLUSTERS, GROUPS_PER_CLUSTER, BROWSERS = 50, 10, 20
MANAGER_PORT, FIRST_CLUSTER_PORT = 7543, 20_000
MANAGER_URL = f"https://127.0.0.1:{MANAGER_PORT}"
CHANGES_PER_SECOND = 5.0
"""The rate of changes in all clusters together."""
USER_NAME = "bench"
PAGE_LOADS = 5
"""The number of times that the first page is loaded."""
NODES = ("n1", "n2", "w")


class SimulatedCluster:
    """The API responses that the leader of one cluster would send."""

    def __init__(self, name: str) -> None:
        self._changed = asyncio.Condition()
        self.status = api.StatusResponse()
        view = self.status.cluster
        view.name, view.leader, view.quorum, view.voters, view.profile = name, "n1", True, 3, "default"
        view.failover_bound.FromMilliseconds(2300)
        for node in NODES:
            node_status = self.status.nodes.add(name=node, role="Witness" if node == "w" else "Voter", state="Ready")
            node_status.lease.valid, node_status.guard.armed = node != "w", node != "w"
        for number in range(GROUPS_PER_CLUSTER):
            group = self.status.groups.add(
                name=f"{name}-g{number}", phase="Running", active="n1", epoch=1, redundant=True, failover_mode="Auto"
            )
            group.nodes.update({"n1": "Active", "n2": "Standby"})
            for kind, suffix in (("VirtualIP", "ip"), ("Application", "app")):
                group.resources.add(kind=kind, name=f"{group.name}-{suffix}", node="n1", state="Running")

    async def change_group(self) -> None:
        """Change the reason of a random group to the current time, and notify the watchers."""
        group = random.choice(self.status.groups)
        group.redundant, group.phase = False, "Degraded"
        group.reason = group.alone = f"at {time.time() * 1000:.0f}"
        async with self._changed:
            self._changed.notify_all()

    async def watch_status(self, request: bytes, context: Any) -> AsyncIterator[bytes]:
        while True:
            self.status.cluster.time.GetCurrentTime()
            for node in self.status.nodes:
                node.lease.remaining.FromMilliseconds(random.randrange(500, 700))
                if int(time.time()) % 3 == 0:
                    node.figures.cpu = random.random() * 100
            yield self.status.SerializeToString()
            async with self._changed:
                try:
                    async with asyncio.timeout(1):
                        await self._changed.wait()
                except TimeoutError:
                    continue

    async def watch_objects(self, request: bytes, context: Any) -> AsyncIterator[bytes]:
        response = api.WatchResponse(resource_version=1)
        access = pb.Access(metadata=pb.Metadata(name=USER_NAME, uid="1-1", resource_version=1))
        access.spec.person = USER_NAME
        response.changes.add(object=pb.Object(access=access))
        for group in self.status.groups:
            group_object = pb.Group(metadata=pb.Metadata(name=group.name, uid=f"1-{group.name}", resource_version=1))
            response.changes.add(object=pb.Object(group=group_object))
        response.changes.add(type=api.WatchResponse.SYNCED)
        yield response.SerializeToString()
        await asyncio.Event().wait()


class RpcHandler(grpc.GenericRpcHandler):
    """A gRPC handler that routes the two watch calls to a simulated cluster."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._calls = {
            "/hasys.v1.Status/Watch": grpc.unary_stream_rpc_method_handler(cluster.watch_status),
            "/hasys.v1.Resources/Watch": grpc.unary_stream_rpc_method_handler(cluster.watch_objects),
        }

    def service(self, handler_call_details: Any) -> Any:
        return self._calls.get(handler_call_details.method)


def serve_clusters(directory: Path) -> None:
    """Serve all simulated clusters until this process is terminated."""

    async def run() -> None:
        clusters = [SimulatedCluster(f"c{number}") for number in range(CLUSTERS)]
        servers = []
        for number, cluster in enumerate(clusters):
            identity = TlsIdentity(
                directory / "ca.crt", directory / "node.crt", directory / "node.key"
            ).server_credentials()
            server = grpc.aio.server(options=list(SERVER_OPTIONS))
            server.add_generic_rpc_handlers((RpcHandler(cluster),))
            server.add_secure_port(f"127.0.0.1:{FIRST_CLUSTER_PORT + number}", identity)
            await server.start()
            servers.append(server)
        while True:
            await asyncio.sleep(random.expovariate(CHANGES_PER_SECOND))
            await random.choice(clusters if random.random() < 0.5 else clusters[:1]).change_group()

    asyncio.run(run())


async def prepare(directory: Path) -> str:
    """Create the keys, the manager's data directory with all clusters, and a user session.

    Return the session's secret.
    """
    ca = CertificateAuthority.create("bench", "bench")
    node, admin = ca.issue_node_certificate("n1", ["127.0.0.1"]), ca.issue_admin_certificate("admin")
    create_and_sync_file(directory / "ca.crt", ca.issued.certificate_pem)
    create_and_sync_file(directory / "node.crt", node.certificate_pem)
    create_and_sync_file(directory / "node.key", node.key_pem)
    data_dir = DataDirectory(directory / "manager")
    data_dir.create()
    for number in range(CLUSTERS):
        client_dir = data_dir.clusters_dir / f"c{number}"
        write_client_dir(client_dir, ca, admin, f"c{number}", [f"127.0.0.1:{FIRST_CLUSTER_PORT + number}"])
    database = Database(data_dir.database_url)
    accounts = AccountStore(database, time.time, time.monotonic)
    await accounts.redeem_link(await accounts.create_bootstrap_link(), USER_NAME, "horse battery")
    secret = await SessionStore(database, time.time, time.monotonic).create(USER_NAME, "127.0.0.1", "bench")
    database.close()
    return secret


async def read_stream(secret: str, deadline: float, latencies: list[float]) -> None:
    """Read one browser's live stream and record the age of each change on arrival, in milliseconds."""
    context = ssl._create_unverified_context()
    cookie = {"Cookie": f"hasys-session={secret}"}
    async with websockets.connect(
        f"wss://127.0.0.1:{MANAGER_PORT}/api/live", ssl=context, additional_headers=cookie, max_size=None
    ) as socket:
        first = True
        async for message in socket:
            now = time.time() * 1000
            live = manager_pb2.Live.FromString(message)
            if not first:
                for cluster in live.clusters:
                    latencies += [now - float(g.view.reason[3:]) for g in cluster.groups if g.view.reason]
            first = False
            if time.monotonic() > deadline:
                return


def read_streams(secret: str, seconds: float, results: Any) -> None:
    """Read the live streams of all browsers but one, and put the latencies on the ``results`` queue."""

    async def run() -> list[float]:
        latencies: list[float] = []
        deadline = time.monotonic() + seconds
        await asyncio.gather(*(read_stream(secret, deadline, latencies) for _ in range(BROWSERS - 1)))
        return latencies

    results.put(asyncio.run(run()))


OBSERVE_CHANGES_JS = """() => {
  window.seen = []
  const began = Date.now()
  new MutationObserver((changes) => {
    const now = Date.now()
    for (const change of changes)
      for (const found of (change.target.textContent ?? '').matchAll(/at (\\d{13})/g))
        if (Number(found[1]) > began)
          requestAnimationFrame(() => window.seen.push([found[1], now - Number(found[1])]))
  }).observe(document.body, { subtree: true, childList: true, characterData: true })
}"""


@contextmanager
def chromium_page(secret: str) -> Iterator[Page]:
    """Yield a page of a real browser that is logged in and has an empty cache."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path="/usr/bin/chromium")
        context = browser.new_context(ignore_https_errors=True, viewport={"width": 1440, "height": 900})
        context.add_cookies([{"name": "hasys-session", "value": secret, "url": MANAGER_URL, "secure": True}])
        yield context.new_page()
        browser.close()


WAIT_FIRST_GROUP_JS = """() => new Promise((done) => {
  const look = () =>
    requestAnimationFrame(() => {
      const there = [...document.querySelectorAll('tbody tr')].some((row) => row.textContent.includes('-g'))
      if (there) requestAnimationFrame(() => done(performance.now()))
      else look()
    })
  look()
})"""


def measure_page_load(secret: str) -> dict[str, float]:
    """Measure the time from navigation until the first groups appear, with an empty cache.

    Return the best of several attempts.
    """
    load_times, cpu_times, thread_times = [], [], []
    for _ in range(PAGE_LOADS):
        with chromium_page(secret) as page:
            page.goto("about:blank")  # exclude the browser's startup
            session = page.context.new_cdp_session(page)
            session.send("Performance.enable", {"timeDomain": "threadTicks"})
            before = _browser_cpu_seconds()
            page.goto(MANAGER_URL, wait_until="commit")
            load_times.append(page.evaluate(WAIT_FIRST_GROUP_JS) / 1000)
            cpu_times.append(_browser_cpu_seconds() - before)
            thread_times.append(_page_thread_seconds(session))
    return {
        "first page, s": min(load_times),
        "first page, s of processor": min(cpu_times),
        "of that the page's own thread, s": min(thread_times),
    }


def _browser_cpu_seconds() -> float:
    """Return the CPU seconds that all of the browser's processes have used."""
    times = [item.cpu_times() for item in psutil.Process().children(recursive=True) if item.name().startswith("chrom")]
    return sum(item.user + item.system for item in times)


SCROLL_JS = """(pixels) => new Promise((done) => {
  const frames = []
  let way = pixels
  const step = (now) => {
    frames.push(now)
    scrollBy(0, way)
    if (scrollY + innerHeight >= document.documentElement.scrollHeight - 1) way = -pixels
    if (way < 0 && scrollY === 0) done(frames)
    else requestAnimationFrame(step)
  }
  requestAnimationFrame(step)
})"""
PIXELS_PER_FRAME = 100
"""The scroll speed. At 60 frames per second, all 500 groups pass in three seconds."""


def measure_scrolling(secret: str) -> dict[str, float]:
    """Scroll to the last group and back, and return the frame rate and the CPU time per frame.

    At 60 frames per second, the page has 16.7 ms for each frame. The work for live updates is subtracted.
    """
    with chromium_page(secret) as page:
        page.goto(MANAGER_URL)
        page.get_by_role("row").filter(has_text="-g").first.wait_for()
        page.wait_for_timeout(1000)
        session = page.context.new_cdp_session(page)
        session.send("Performance.enable", {"timeDomain": "threadTicks"})  # thread time, as the machine is shared
        idle_before, start = _page_thread_seconds(session), time.monotonic()
        page.wait_for_timeout(3000)
        update_load = (_page_thread_seconds(session) - idle_before) / (time.monotonic() - start)
        before = _page_thread_seconds(session)
        frames = page.evaluate(SCROLL_JS, PIXELS_PER_FRAME)
        scroll_work = _page_thread_seconds(session) - before - update_load * (frames[-1] - frames[0]) / 1000
    gaps = [later - earlier for earlier, later in itertools.pairwise(frames)]
    return {
        "scrolling, frames a second": 1000 / statistics.mean(gaps),
        "work for a frame, ms of processor": scroll_work * 1000 / len(gaps),
    }


def _page_thread_seconds(session: CDPSession) -> float:
    """Return the seconds that the page's main thread has spent on tasks."""
    metrics = {metric["name"]: metric["value"] for metric in session.send("Performance.getMetrics")["metrics"]}
    return metrics["TaskDuration"]


def measure_render_latency(secret: str, seconds: float) -> dict[str, float]:
    """Measure the time from a change until it appears as text on the page."""
    with chromium_page(secret) as page:
        page.goto(f"{MANAGER_URL}/?find=c0-g")  # shows all groups of c0, which gets half of the changes
        page.get_by_role("row").filter(has_text="c0-g0").first.wait_for()
        page.evaluate(OBSERVE_CHANGES_JS)
        page.wait_for_timeout(seconds * 1000)
        first_ages: dict[str, float] = {}
        for change, age in page.evaluate("window.seen"):
            first_ages.setdefault(change, age)
    ages = sorted(first_ages.values())
    return {"changes seen": len(ages), "to pixel p95, ms": ages[int(len(ages) * 0.95)]}


@contextmanager
def run_manager(directory: Path) -> Iterator[psutil.Process]:
    """Run the web manager on the data directory ``directory`` and yield its process."""
    command = [
        sys.executable,
        "-m",
        "hasys",
        "manager",
        "run",
        "--data",
        str(directory),
        "--listen",
        f"127.0.0.1:{MANAGER_PORT}",
    ]
    with subprocess.Popen(command, env={**os.environ, "HASYS_LOG": "WARNING"}, stdout=subprocess.PIPE) as process:
        assert process.stdout
        process.stdout.readline()
        try:
            yield psutil.Process(process.pid)
        finally:
            process.send_signal(signal.SIGTERM)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=30)
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    spawn = multiprocessing.get_context("spawn")
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        secret = asyncio.run(prepare(directory))
        clusters = spawn.Process(target=serve_clusters, args=(directory,), daemon=True)
        clusters.start()
        try:
            with run_manager(directory / "manager") as process:
                time.sleep(10)  # wait until every cluster is connected
                report = measure_page_load(secret) | measure_scrolling(secret)
                results = spawn.Queue()
                browsers = spawn.Process(target=read_streams, args=(secret, options.seconds + 15, results), daemon=True)
                browsers.start()
                time.sleep(5)  # wait until every stream is open
                before, start = process.cpu_times(), time.monotonic()
                report |= measure_render_latency(secret, options.seconds)
                after, elapsed = process.cpu_times(), time.monotonic() - start
                cpu_used = after.user + after.system - before.user - before.system
                report |= {"manager, cores": cpu_used / elapsed, "manager, MB": process.memory_info().rss / 1e6}
                latencies = results.get(timeout=120)
                report["to stream p95, ms"] = statistics.quantiles(latencies, n=20)[-1]
        finally:
            clusters.terminate()
            clusters.join()
    report["load of the machine"] = os.getloadavg()[0]
    for label, value in report.items():
        print(f"{label:<34} {value:8.2f}")
    if options.json:
        options.json.write_text(json.dumps(report, indent=2) + "\n")


if __name__ == "__main__":
    main()
