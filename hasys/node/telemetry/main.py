"""The ``hasys telemetry run`` process, which follows the cluster through the API and exports what node.yaml enables.

The process may die, hang or fail to bind its port. Nothing in the cluster waits for it, and its supervisor restarts it.
"""

import asyncio
import contextlib
import functools
import logging
import os
import signal
import threading
from collections import deque
from collections.abc import Awaitable, Callable

from hasys import __version__
from hasys.api.client import Client, from_node_config
from hasys.api.schema.failover_timeline import END_REASONS, START_REASONS, build_timelines
from hasys.config import NodeConfig
from hasys.linux.sd_notify import Notifier
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, HasysError
from hasys.model.log_format import log_to_stderr
from hasys.node.telemetry.exporter import Exporter, create_otlp_reader, create_prometheus_reader, create_span_exporter
from hasys.node.telemetry.traces import STEP_NAMES
from hasys.util import http_server
from hasys.util.cancellation import run_until_cancelled
from hasys.util.certificate_validity import read_validity
from hasys.util.http_server import HttpResponse
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger("hasys.telemetry")

NICE = 10
"""The process runs at a lower priority than everything that keeps a service available."""
STATUS_CACHE_SECONDS = 1.0
"""Time for which a status is reused for further scrapes."""
STATUS_TIMEOUT_SECONDS = 3.0
"""Timeout for reading the status."""
SETTLE_SECONDS = 10.0
"""Time after the end of a move during which its events may still arrive. The move is then counted and traced."""
CERTIFICATE_INTERVAL_SECONDS = 60.0
"""Time between two readings of the certificates, which may be renewed at any time."""
SHUTDOWN_TIMEOUT_SECONDS = 1.0
"""Time that the collector gets to receive the remaining data when this process stops."""
_MOVE_CANCELLED = ("GroupUnassigned", "GroupStopped", "GroupDeleted")
"""The event reasons after which no move of the group is in progress."""
MAX_EVENTS = 10_000
"""Number of recent events from which timelines are built."""

PageRenderer = Callable[[], Awaitable[bytes]]
CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


class MetricsEndpoint(http_server.HttpServer):
    """Serves the output of ``render`` as /metrics on one address."""

    def __init__(self, render: PageRenderer, address: str, port: int) -> None:
        async def handle(path: str) -> HttpResponse:
            if path != "/metrics":
                return HttpResponse(404, b"not found; this server provides only /metrics\n")
            return HttpResponse(200, await render(), CONTENT_TYPE)

        super().__init__(handle, address, port, "metrics")


class TelemetryCollector:
    """Feeds the exporter: with the status on demand, and with events as they arrive."""

    def __init__(self, client: Client, exporter: Exporter, settle: float = SETTLE_SECONDS) -> None:
        self._client = client
        self._exporter = exporter
        self._settle = settle
        self._read_at = -STATUS_CACHE_SECONDS
        self._read_lock = asyncio.Lock()
        self._events: deque[pb.Event] = deque(maxlen=MAX_EVENTS)
        self._ended: set[tuple[str, int]] = set()
        self._moving: dict[str, int] = {}
        """For each group, the epoch of a move that is not exported yet. Steps in the meantime belong to that move."""
        self._steps: dict[tuple[str, int, str], list[pb.Event]] = {}
        """The steps that a node is performing for a group that is not moving, by group, epoch and node."""
        self._uncommitted: set[str] = set()
        """The IDs of the events that were processed before their commit."""
        self._newest_uncommitted, self._has_uncommitted = "", asyncio.Event()

    async def refresh_status(self) -> None:
        """Give the exporter a recent status, or None if the status cannot be read."""
        async with self._read_lock:
            loop = asyncio.get_running_loop()
            if loop.time() - self._read_at < STATUS_CACHE_SECONDS:
                return
            try:
                async with asyncio.timeout(STATUS_TIMEOUT_SECONDS):
                    self._exporter.status = await self._client.status(timeout=STATUS_TIMEOUT_SECONDS)
            except (HasysError, TimeoutError) as e:
                log.debug("cannot read the cluster status: %s", e)
                self._exporter.status = None
            self._read_at = loop.time()
            status = self._exporter.status
            if status is not None and status.cluster.uncommitted_event not in ("", self._newest_uncommitted):
                self._has_uncommitted.set()

    async def watch_events(self) -> None:
        """Count events, and moves once they have ended.

        Events from before the start of this process are not counted.
        """
        async with asyncio.TaskGroup() as tasks:
            synced, observer = False, tasks.create_task(self._read_uncommitted_events(tasks))
            async for response in self._client.watch(["Event"]):
                for change in response.changes:
                    if change.type == api.WatchResponse.SYNCED:
                        synced = True
                    elif change.type == api.WatchResponse.ADDED and change.object.HasField("event"):
                        if change.object.event.id in self._uncommitted:
                            self._uncommitted.remove(change.object.event.id)
                        else:
                            self._on_event(change.object.event, tasks if synced else None)
            observer.cancel()

    async def _read_uncommitted_events(self, tasks: asyncio.TaskGroup) -> None:
        """Process the events of a node without a leader whenever a status has shown a new one."""
        while await self._has_uncommitted.wait():
            self._has_uncommitted.clear()
            with contextlib.suppress(HasysError):
                objects = (await self._client.list("Event", observed=True)).objects
                known = self._uncommitted | {event.id for event in self._events}
                for event in (obj.event for obj in objects if not obj.event.metadata.name):
                    self._newest_uncommitted = event.id
                    if event.id not in known:
                        self._uncommitted.add(event.id)
                        self._on_event(event, tasks)

    def _on_event(self, event: pb.Event, tasks: asyncio.TaskGroup | None) -> None:
        """Process one event. ``tasks`` is None for the events of the initial listing, which are not exported."""
        self._events.append(event)
        key = (event.regarding.name, event.epoch)
        ends_move = event.regarding.kind == "Group" and event.reason in END_REASONS and key not in self._ended
        if ends_move:
            self._ended.add(key)
        elif event.regarding.kind == "Group" and event.reason in START_REASONS:
            self._ended -= {ended for ended in self._ended if ended[0] == key[0]}
            self._moving[key[0]] = event.epoch
        elif event.reason in _MOVE_CANCELLED:
            self._moving.pop(key[0], None)
        if tasks is not None:
            self._exporter.count_event(event)
            if ends_move:
                tasks.create_task(self._export_move_trace(key))
            self._collect_reconcile_step(event, tasks)
        elif ends_move:
            self._clear_move_in_progress(key)

    async def _export_move_trace(self, key: tuple[str, int]) -> None:
        await asyncio.sleep(self._settle)
        for timeline in build_timelines(event for event in self._events if _is_about_group(event, key[0])):
            if (timeline.group, timeline.epoch) == key:
                self._exporter.record_move(timeline)
        self._clear_move_in_progress(key)

    def _clear_move_in_progress(self, key: tuple[str, int]) -> None:
        if self._moving.get(key[0]) == key[1]:
            del self._moving[key[0]]

    def _collect_reconcile_step(self, event: pb.Event, tasks: asyncio.TaskGroup) -> None:
        """Collect a step that a node performs for a group that is not moving. The first step starts a trace."""
        group = event.regarding.group or event.regarding.name
        if event.reason not in STEP_NAMES or not event.node or group in self._moving:
            return
        key = (group, event.epoch, event.node)
        if key not in self._steps:
            self._steps[key] = []
            tasks.create_task(self._export_reconcile_trace(key))
        self._steps[key].append(event)

    async def _export_reconcile_trace(self, key: tuple[str, int, str]) -> None:
        await asyncio.sleep(self._settle)
        self._exporter.record_reconcile(self._steps.pop(key))


def _is_about_group(event: pb.Event, group: str) -> bool:
    return event.regarding.group == group or (event.regarding.kind == "Group" and event.regarding.name == group)


async def _otlp_export_loop(collector: TelemetryCollector, exporter: Exporter, interval: float) -> None:
    """Export through OTLP once per interval."""
    while True:
        await collector.refresh_status()
        await asyncio.to_thread(exporter.flush, interval)
        await asyncio.sleep(interval)


async def _follow_certificates(config: NodeConfig, exporter: Exporter) -> None:
    """Read the files themselves, because the status has a certificate's date only once a renewal is due."""
    while True:
        for name, file in (("member", config.certificate), ("ca", config.ca)):
            try:
                exporter.certificate_expiry[name] = (await asyncio.to_thread(read_validity, file)).not_after
            except ConfigRefused as error:
                log.warning("%s", error)
        await asyncio.sleep(CERTIFICATE_INTERVAL_SECONDS)


async def serve(config: NodeConfig, stop: asyncio.Event) -> None:
    """Export the cluster's metrics and traces, as configured in node.yaml, until ``stop`` is set."""
    settings = config.telemetry
    assert settings is not None, "checked by run"
    readers = []
    render: Callable[[], bytes] | None = None
    if settings.port:
        reader, render = create_prometheus_reader()
        readers.append(reader)
    if settings.endpoint and settings.metrics:
        readers.append(create_otlp_reader(settings.endpoint))
    spans = create_span_exporter(settings.endpoint) if settings.endpoint and settings.traces else None
    exporter = Exporter(config.cluster, config.name, __version__, readers, spans)
    async with Client(from_node_config(config), lasting=True) as client, asyncio.TaskGroup() as tasks:
        collector = TelemetryCollector(client, exporter)
        running: list[asyncio.Task[None]] = [tasks.create_task(run_until_cancelled("watch", collector.watch_events))]
        certificates = functools.partial(_follow_certificates, config, exporter)
        running.append(tasks.create_task(run_until_cancelled("certificates", certificates)))
        if render is not None:
            endpoint = MetricsEndpoint(_with_fresh_status(collector, render), settings.address, settings.port)
            running.append(tasks.create_task(run_until_cancelled("endpoint", endpoint.run)))
        if settings.endpoint:
            push = functools.partial(_otlp_export_loop, collector, exporter, settings.interval)
            running.append(tasks.create_task(run_until_cancelled("push", push)))
        running.append(tasks.create_task(Notifier.from_environment().run_watchdog_pings(asyncio.sleep)))
        await stop.wait()
        for task in running:
            task.cancel()
    closing = threading.Thread(target=exporter.close, daemon=True)
    closing.start()
    await asyncio.to_thread(closing.join, SHUTDOWN_TIMEOUT_SECONDS)


def _with_fresh_status(collector: TelemetryCollector, render: Callable[[], bytes]) -> PageRenderer:
    """Return a renderer that refreshes the status before it renders the page."""

    async def render_fresh() -> bytes:
        await collector.refresh_status()
        return render()

    return render_fresh


async def _serve_until_signal(config: NodeConfig) -> None:
    stop = asyncio.Event()
    for signum in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signum, stop.set)
    await serve(config, stop)
    logging.shutdown()
    os._exit(0)  # do not let threads that wait for a dead collector delay the node's stop


def run(config: NodeConfig) -> None:
    """Run the telemetry exporter process. Raises ``ConfigRefused`` if node.yaml does not enable telemetry."""
    log_to_stderr(config.log.format, "telemetry", config.name)
    if config.telemetry is None:
        raise ConfigRefused(
            msg("telemetry.not_configured", t"{config.path}: telemetry is not set; see 'hasys help monitoring'")
        )
    with contextlib.suppress(OSError):
        os.nice(NICE)
    asyncio.run(_serve_until_signal(config))
