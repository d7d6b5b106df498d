"""The process ``hasys telemetry run``: follows the cluster through the API and exports what node.yaml asks for.

It may die, hang or be refused its port: nothing of the cluster waits for it, and its supervisor starts it anew.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import os
import signal
import threading
from collections import deque
from collections.abc import Callable

from hasys import __version__
from hasys.api.client import Client, from_node_config
from hasys.api.schema.timeline import END_REASONS, START_REASONS, build_timelines
from hasys.cancelled import run_until_cancelled
from hasys.config import NodeConfig
from hasys.model.errors import ConfigRefused, HasysError
from hasys.model.lines import log_to_stderr
from hasys.notify import Notifier
from hasys.telemetry.endpoint import MetricsEndpoint, PageRenderer
from hasys.telemetry.exporter import Exporter, create_otlp_reader, create_prometheus_reader, create_span_exporter
from hasys.telemetry.traces import STEP_NAMES
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger("hasys.telemetry")

NICE = 10
"""Behind all that keeps a service alive."""
STATUS_CACHE_SECONDS = 1.0
"""Seconds for which a status that was read is good enough for the next scrape."""
STATUS_TIMEOUT_SECONDS = 3.0
"""Seconds that the servers get to answer."""
SETTLE_SECONDS = 10.0
"""Seconds after the end of a move in which reports of it may still come; then it is counted and traced."""
SHUTDOWN_TIMEOUT_SECONDS = 1.0
"""Seconds that the collector gets for the rest when this process is stopped."""
_MOVE_CANCELLED = ("GroupUnassigned", "GroupStopped", "GroupDeleted")
"""After these no move of the group is under way."""
MAX_EVENTS = 10_000
"""Events of which timelines are made."""


class TelemetryCollector:
    """Status on demand, events as they come."""

    def __init__(self, client: Client, exporter: Exporter, settle: float = SETTLE_SECONDS) -> None:
        self._client = client
        self._exporter = exporter
        self._settle = settle
        self._read_at = -STATUS_CACHE_SECONDS
        self._read_lock = asyncio.Lock()
        self._events: deque[pb.Event] = deque(maxlen=MAX_EVENTS)
        self._ended: set[tuple[str, int]] = set()
        self._moving: dict[str, int] = {}
        """Group -> the epoch whose move is not told yet: what happens meanwhile belongs to that."""
        self._steps: dict[tuple[str, int, str], list[pb.Event]] = {}
        """What a node is doing now for a group that stays where it is, by group, epoch and node."""

    async def refresh_status(self) -> None:
        """Give the exporter a status that is fresh enough, or none."""
        async with self._read_lock:
            loop = asyncio.get_running_loop()
            if loop.time() - self._read_at < STATUS_CACHE_SECONDS:
                return
            try:
                async with asyncio.timeout(STATUS_TIMEOUT_SECONDS):
                    self._exporter.status = await self._client.status(timeout=STATUS_TIMEOUT_SECONDS)
            except (HasysError, TimeoutError) as e:
                log.debug("no status: %s", e)
                self._exporter.status = None
            self._read_at = loop.time()

    async def watch_events(self) -> None:
        """Count events and, once they have ended, moves. What was recorded before this process is counted by none."""
        async with asyncio.TaskGroup() as tasks:
            synced = False
            async for response in self._client.watch(["Event"]):
                for change in response.changes:
                    if change.type == api.WatchResponse.SYNCED:
                        synced = True
                    elif change.type == api.WatchResponse.ADDED and change.object.HasField("event"):
                        self._on_event(change.object.event, tasks if synced else None)

    def _on_event(self, event: pb.Event, tasks: asyncio.TaskGroup | None) -> None:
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
                tasks.create_task(self._export_move(key))
            self._collect_step(event, tasks)
        elif ends_move:
            self._finish_move(key)

    async def _export_move(self, key: tuple[str, int]) -> None:
        await asyncio.sleep(self._settle)
        for timeline in build_timelines(event for event in self._events if _is_about_group(event, key[0])):
            if (timeline.group, timeline.epoch) == key:
                self._exporter.record_move(timeline)
        self._finish_move(key)

    def _finish_move(self, key: tuple[str, int]) -> None:
        if self._moving.get(key[0]) == key[1]:
            del self._moving[key[0]]

    def _collect_step(self, event: pb.Event, tasks: asyncio.TaskGroup) -> None:
        """Gather what a node does for a group that stays where it is; the first step begins a trace."""
        group = event.regarding.group or event.regarding.name
        if event.reason not in STEP_NAMES or not event.node or group in self._moving:
            return
        key = (group, event.epoch, event.node)
        if key not in self._steps:
            self._steps[key] = []
            tasks.create_task(self._export_reconcile(key))
        self._steps[key].append(event)

    async def _export_reconcile(self, key: tuple[str, int, str]) -> None:
        await asyncio.sleep(self._settle)
        self._exporter.record_reconcile(self._steps.pop(key))


def _is_about_group(event: pb.Event, group: str) -> bool:
    return event.regarding.group == group or (event.regarding.kind == "Group" and event.regarding.name == group)


async def _push_loop(collector: TelemetryCollector, exporter: Exporter, interval: float) -> None:
    """Send by OTLP once per interval."""
    while True:
        await collector.refresh_status()
        await asyncio.to_thread(exporter.flush, interval)
        await asyncio.sleep(interval)


async def serve(config: NodeConfig, stop: asyncio.Event) -> None:
    """Export until ``stop``."""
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
        if render is not None:
            endpoint = MetricsEndpoint(_with_fresh_status(collector, render), settings.address, settings.port)
            running.append(tasks.create_task(run_until_cancelled("endpoint", endpoint.run)))
        if settings.endpoint:
            push = functools.partial(_push_loop, collector, exporter, settings.interval)
            running.append(tasks.create_task(run_until_cancelled("push", push)))
        running.append(tasks.create_task(Notifier.from_environment().run_pings(asyncio.sleep)))
        await stop.wait()
        for task in running:
            task.cancel()
    closing = threading.Thread(target=exporter.close, daemon=True)
    closing.start()
    await asyncio.to_thread(closing.join, SHUTDOWN_TIMEOUT_SECONDS)


def _with_fresh_status(collector: TelemetryCollector, render: Callable[[], bytes]) -> PageRenderer:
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
    os._exit(0)  # a collector that does not answer keeps threads waiting: the node's stop does not wait for them


def run(config: NodeConfig) -> None:
    """The process. Raises ``ConfigRefused`` when node.yaml asks for nothing of it."""
    log_to_stderr(config.log.format, "telemetry", config.name)
    if config.telemetry is None:
        raise ConfigRefused(f"{config.path}: telemetry: not set: 'hasys docs telemetry' says how")
    with contextlib.suppress(OSError):
        os.nice(NICE)
    asyncio.run(_serve_until_signal(config))
