"""The main process of the shared witness, which keeps a store running for each registered cluster.

Stores share worker processes to save memory. A store that could harm its neighbors gets a worker of its own:

- Its state exceeds the quota.
- It has hung.
- Its worker has crashed repeatedly. The stores of such a worker are split in half each time, until the cause is alone.
"""

import asyncio
import logging
import os
import resource
import signal
import socket
import subprocess
import sys
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.linux.priority import raise_priority
from hasys.linux.sd_notify import STOPPING, Notifier
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.model.log_format import log_to_stderr
from hasys.node.certificates import renewal
from hasys.node.membership.machine_verification import describe_wrong_machine, filter_local_addresses
from hasys.node.process_entry import hasys_command
from hasys.node.shared_witness import channel, registry
from hasys.node.shared_witness.dispatcher import Destination, Dispatcher
from hasys.node.shared_witness.registry import ClusterStatus, Registry
from hasys.util import dataclass_json
from hasys.util.files import replace_file

log = logging.getLogger("hasys.witness")

STORES_PER_WORKER = 25
QUOTA_BYTES, QUOTA_OBJECTS = 4 * 2**20, 2_500
"""The largest state in a shared worker. It leaves space for a full history of events and operations."""
WORKER_COMMAND = (sys.executable, "-P", "-m", "hasys.node.shared_witness.worker")
POLL_SECONDS = 0.5
"""The interval at which the registry is read and the status is published."""
MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 0.1, 60.0
"""Bounds of the delay before a store is started again. Between them, it is a tenth of the time that it has failed."""
HEALTHY_SECONDS = 10.0
"""A store that has run for this long is restarted with the shortest delay."""
CRASH_WINDOW_SECONDS = 600.0
"""A worker that crashes twice within this time is split."""
WORKER_START_SECONDS, STOP_SECONDS = 60.0, 5.0
_PUNCTUAL_REPORTS = 1.5
FROZEN_REPORTS = 30
"""A worker is killed when all its stores have missed this many reports. systemd waits as long for a separate store."""


class Pool:
    """A set of stores that share a worker process. The process starts when the first of them needs it."""

    def __init__(self, *, is_open: bool) -> None:
        self.is_open = is_open
        """Whether new clusters may be added."""
        self.process: subprocess.Popen[bytes] | None = None  # noqa: TID251
        self.crashed_at = float("-inf")
        self._control: socket.socket | None = None
        self._is_ready = False
        self._starting = asyncio.Lock()

    async def start_worker(self) -> None:
        """Start the worker unless it is running, and wait until it is ready. Raises ``Refused`` and ``OSError``."""
        async with self._starting:
            if self.process is None:
                self._spawn()
            if not self._is_ready and self._control is not None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(WORKER_START_SECONDS):
                        self._is_ready = bool(await asyncio.get_running_loop().sock_recv(self._control, 64))
            if not self._is_ready or self.process is None or self.process.poll() is not None:
                raise Refused(msg("shared_witness.worker_not_started", "the worker process is not running"))

    def _spawn(self) -> None:
        self._control, worker_end = channel.create_pair()
        # With a malloc arena per thread, memory that one store has freed would be lost to the others.
        environment = {**os.environ, registry.WORKER_VARIABLE: "1", "MALLOC_ARENA_MAX": "1"}
        with worker_end:
            # The worker is a supervised daemon.
            self.process = subprocess.Popen(  # noqa: TID251
                WORKER_COMMAND, stdin=worker_end.fileno(), env=environment, start_new_session=True
            )

    def start_store(self, request: channel.StartRequest, sockets: Iterable[socket.socket]) -> None:
        """Ask the worker to start a store. If that fails, the store's channel is closed."""
        if self._control is not None:
            channel.send(self._control, dataclass_json.encode(request), *sockets)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()

    def reap(self) -> int | None:
        """Return the exit status if the worker has exited since the last call."""
        if self.process is None or self._starting.locked() or (status := self.process.poll()) is None:
            return None
        if self._control is not None:
            self._control.close()
        self.process, self._control, self._is_ready = None, None, False
        return status


class Cluster:
    """Keeps the store of one cluster running."""

    def __init__(self, name: str, path: Path, version: int, pool: Pool, dispatcher: Dispatcher) -> None:
        self.name, self.path, self.version = name, path, version
        self.pool = pool
        """The pool in which the store starts next."""
        self.running_in: Pool | None = None
        self.renewals = renewal.RenewalSchedule()
        self.config: NodeConfig | None = None
        """The configuration with which the store was last started."""
        self.status = ClusterStatus(name)
        self.missed_reports = 0.0
        self._dispatcher = dispatcher
        self._channel: socket.socket | None = None
        self._is_retired = False
        self.task = asyncio.get_running_loop().create_task(self._run())

    def retire(self) -> None:
        """Stop the store for good. ``task`` ends once the store has stopped."""
        self._is_retired = True
        if self._channel is None:
            self.task.cancel()
        self.restart()

    def restart(self) -> None:
        if self._channel is not None:
            with suppress(OSError):
                self._channel.shutdown(socket.SHUT_WR)

    def isolate(self) -> None:
        """Assign the cluster a worker of its own, which it uses from its next start on."""
        if self.pool.is_open or self.running_in is self.pool:
            self.pool = Pool(is_open=False)

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        failing_since = loop.time()
        while not self._is_retired:
            started = loop.time()
            try:
                await self._run_store()
            except (HasysError, OSError) as error:
                self._set_status(ClusterStatus(state=registry.FAILED, message=str(error)))
            except Exception as error:  # A file of one cluster must not end the supervision, whatever it contains.
                self._set_status(ClusterStatus(state=registry.FAILED, message=repr(error)))
            if loop.time() - started >= HEALTHY_SECONDS:
                failing_since = loop.time()
            if not self._is_retired:
                await asyncio.sleep(min(MAX_RETRY_SECONDS, MIN_RETRY_SECONDS + (loop.time() - failing_since) / 10))

    async def _run_store(self) -> None:
        """Start the store, and follow its reports until it ends."""
        config, stored_bytes = await asyncio.to_thread(self._load)
        if stored_bytes > 2 * QUOTA_BYTES and self.pool.is_open:
            self.isolate()
        pool = self.pool
        await pool.start_worker()
        own_end, store_end = channel.create_pair()
        peers = frozenset(address for m in config.members if m.name != config.name for address in m.addresses)
        destination = Destination(config, own_end, peers)
        with own_end:
            with store_end:
                lease_sockets = self._dispatcher.add(destination)
                request = channel.StartRequest(self.name, str(config.path), config.me.addresses)
                pool.start_store(request, (store_end, *lease_sockets))
            self.config, self._channel, self.running_in, self.missed_reports = config, own_end, pool, 0
            try:
                await self._follow_reports(destination, pool.process.pid if pool.process else 0)
            finally:
                self._channel, self.running_in = None, None
                self._dispatcher.remove(destination)
                has_failed = self.status.state == registry.FAILED
                self.status = replace(self.status, pid=0) if has_failed else ClusterStatus(self.name)

    def _load(self) -> tuple[NodeConfig, int]:
        """Return the configuration and the size of the stored log. This blocks, and raises ``HasysError``."""
        config = load(self.path)
        if reason := registry.explain_unshareable(config):
            raise Refused(reason)
        if self.config is None and not filter_local_addresses(config.me.addresses):
            raise Refused(describe_wrong_machine(config))
        renewal.finish_interrupted_renewal(config)
        files = (config.data_dir / name for name in ("snapshot", "journal"))
        return config, sum(file.stat().st_size for file in files if file.is_file())

    async def _follow_reports(self, destination: Destination, pid: int) -> None:
        loop, previous = asyncio.get_running_loop(), b""
        is_first = True
        while True:
            try:
                report = await loop.sock_recv(destination.channel, channel.MAX_MESSAGE_BYTES)
            except ConnectionResetError:  # The store has left input unread. Its last reports can still be read.
                continue
            if not report:
                return
            self.missed_reports = 0
            if report != previous or self.status.state == registry.HUNG:
                status: ClusterStatus = dataclass_json.decode(ClusterStatus, report)
                destination.peer_addresses = frozenset(status.peer_addresses) or destination.peer_addresses
                if is_first and self.status.state == registry.FAILED and status.state != registry.FAILED:
                    is_first = False  # A store that keeps failing right after its start is shown as failed throughout.
                    continue
                previous, is_first = report, False
                self._set_status(replace(status, pid=pid, peer_addresses=()))

    def _set_status(self, status: ClusterStatus) -> None:
        if status.state == registry.FAILED and status.message != self.status.message:
            log.error("%s: %s", self.name, status.message)
        self.status = replace(status, name=self.name)


class Supervisor:
    """Follows the registry, assigns the clusters to workers, and publishes their status."""

    def __init__(self, clusters: Registry) -> None:
        self._registry = clusters
        self._dispatcher = Dispatcher()
        self._clusters: dict[str, Cluster] = {}
        self._pools: set[Pool] = set()
        self._moves: dict[Cluster, asyncio.Task[None]] = {}
        self._published: list[ClusterStatus] | None = None

    async def run(self, stop: asyncio.Event, notifier: Notifier) -> None:
        """Supervise the clusters until ``stop`` is set, then stop their stores."""
        self._follow_registry()
        helpers = [
            asyncio.create_task(job) for job in (notifier.run_watchdog_pings(asyncio.sleep), self._keep_certificates())
        ]
        while not stop.is_set():
            self._follow_registry()
            self._check_workers()
            for cluster in self._clusters.values():
                self._check_store(cluster)
            self._publish()
            with suppress(TimeoutError):
                await asyncio.wait_for(stop.wait(), POLL_SECONDS)
        notifier.send(STOPPING)
        for task in (*helpers, *self._moves.values()):
            task.cancel()
        for cluster in self._clusters.values():
            cluster.retire()
        if self._clusters:
            await asyncio.wait([cluster.task for cluster in self._clusters.values()], timeout=STOP_SECONDS)
        for pool in self._pools | {cluster.pool for cluster in self._clusters.values()}:
            pool.kill()

    def _follow_registry(self) -> None:
        links = {}
        try:
            for name, path in self._registry.links().items():
                links[name] = path, (self._registry.directory / name).lstat().st_mtime_ns
        except OSError:  # An unreadable list must not stop any cluster.
            return
        for name, cluster in list(self._clusters.items()):
            if cluster.task.done():
                del self._clusters[name]
            elif links.get(name) != (cluster.path, cluster.version):
                cluster.retire()
        for name, (path, version) in links.items():
            if name not in self._clusters:
                self._clusters[name] = Cluster(name, path, version, self._pool_with_space(), self._dispatcher)

    def _members(self, pool: Pool) -> list[Cluster]:
        return [cluster for cluster in self._clusters.values() if pool in (cluster.pool, cluster.running_in)]

    def _pool_with_space(self) -> Pool:
        pools = (cluster.pool for cluster in self._clusters.values() if cluster.pool.is_open)
        return next((pool for pool in pools if len(self._members(pool)) < STORES_PER_WORKER), Pool(is_open=True))

    def _check_workers(self) -> None:
        """Stop unused workers, kill frozen ones, and split those that crash repeatedly."""
        self._pools |= {cluster.pool for cluster in self._clusters.values()}
        now = asyncio.get_running_loop().time()
        for pool in list(self._pools):
            members, status = self._members(pool), pool.reap()
            running = [cluster for cluster in members if cluster.running_in is pool]
            if not members:
                pool.kill()
                if pool.process is None:
                    self._pools.remove(pool)
            elif status is not None:
                log.error("the worker of %s ended with status %d", ", ".join(c.name for c in members), status)
                if now - pool.crashed_at < CRASH_WINDOW_SECONDS and len(members) > 1:
                    half = Pool(is_open=False)
                    pool.is_open, half.crashed_at = False, now
                    for cluster in members[::2]:
                        cluster.pool = half
                pool.crashed_at = now
            elif running and all(cluster.missed_reports >= FROZEN_REPORTS for cluster in running):
                pool.kill()
                for cluster in running:
                    cluster.missed_reports = 0

    def _check_store(self, cluster: Cluster) -> None:
        """Move a store that hangs or exceeds the quota out of its shared worker."""
        if (pool := cluster.running_in) is None:
            return
        status = cluster.status
        neighbors = (
            other.missed_reports
            for other in self._clusters.values()
            if other.running_in is pool and other is not cluster and other.status.state != registry.HUNG
        )
        if status.state != registry.HUNG and is_hung(cluster.missed_reports, neighbors):
            log.error("%s: the store is hung, and will be restarted in a process of its own", cluster.name)
            cluster.status = replace(status, state=registry.HUNG, message="")
            cluster.isolate()
            cluster.restart()
        cluster.missed_reports += POLL_SECONDS / channel.REPORT_SECONDS
        if (status.state_bytes > QUOTA_BYTES or status.objects > QUOTA_OBJECTS) and cluster not in self._moves:
            if len(self._members(pool)) == 1:
                pool.is_open = False
            elif status.state != registry.DEGRADED:  # Otherwise the cluster cannot spare its witness for a moment.
                self._moves[cluster] = asyncio.create_task(self._move(cluster))

    async def _move(self, cluster: Cluster) -> None:
        log.warning("%s: the state exceeds the quota, so the store moves to a process of its own", cluster.name)
        try:
            cluster.isolate()
            with suppress(HasysError, OSError):  # The next start of the store reports the error.
                await cluster.pool.start_worker()
            cluster.restart()
            await asyncio.sleep(STOP_SECONDS)
        finally:
            del self._moves[cluster]

    def _publish(self) -> None:
        statuses = [cluster.status for cluster in self._clusters.values()]
        if statuses != self._published:
            with suppress(OSError):
                replace_file(self._registry.status_file, dataclass_json.encode(tuple(statuses)))
                self._published = statuses

    async def _keep_certificates(self) -> None:
        """Renew each member's certificate or report its expiry, as the process of a separate witness does."""
        while True:
            await asyncio.sleep(renewal.RETRY_SECONDS)
            for cluster in list(self._clusters.values()):
                if (config := cluster.config) is not None:
                    await asyncio.to_thread(
                        cluster.renewals.run_if_due, config, hasys_command(config, "cluster", "cert", "keep")
                    )


def is_hung(missed_reports: float, missed_by_neighbors: Iterable[float]) -> bool:
    """Return whether a store is silent although most of the other stores in its worker report on time.

    On an overloaded machine all stores are late, and giving each a process of its own would add to the load.
    """
    if missed_reports < channel.HANG_REPORTS:
        return False
    is_late = [missed > _PUNCTUAL_REPORTS for missed in missed_by_neighbors]
    return 2 * sum(is_late) <= len(is_late)


def serve() -> None:
    """Run the shared witness until SIGTERM or SIGINT. Raises ``AlreadyRunning``."""
    clusters = Registry()
    if not clusters.is_running():
        clusters.status_file.unlink(missing_ok=True)
    clusters.lock.acquire()
    log_to_stderr()
    raise_priority()
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))

    async def main() -> None:
        stop = asyncio.Event()
        for signum in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(signum, stop.set)
        log.info("serving the clusters in %s", clusters.directory)
        await Supervisor(clusters).run(stop, Notifier.from_environment())

    asyncio.run(main())
