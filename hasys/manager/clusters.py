"""The clusters that this manager watches: a folder with client.yaml for each, and a live picture of it."""

from __future__ import annotations

import asyncio
import logging
import re
import shutil
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from hasys.api.client import Client, join_manager, keep_servers, load_context
from hasys.api.schema.access import Permissions
from hasys.api.schema.errors import Invalid
from hasys.manager.accounts import User
from hasys.manager.outages.probe import merge_responses, probe_servers
from hasys.manager.outages.tracker import STALE_STATUS_SECONDS, OutageTracker, Reachability
from hasys.manager.picture import ClusterState
from hasys.model.errors import HasysError, NotFound, Refused, Unavailable, Unknown
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

log = logging.getLogger("hasys.manager")

WATCHED_KINDS = (
    "Group", "VirtualIP", "Application", "Delay", "SharedDisk", "Database", "Command", "SystemdUnit",
    "ReplicatedVolume", "PostgreSQL", "Event", "Cluster",
)  # fmt: skip
ACCESS_KIND = "Access"
"""A kind that older clusters do not have."""
NEWER_KINDS = ("ReplicatedDirectory", "ConfigFile", "Share", "LoadBalancer", "DnsName")
"""Kinds that clusters of the version before do not have."""
SERVER_REFRESH_SECONDS = 600.0
"""Seconds between two looks who the members are."""
MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 1.0, 5.0
"""Seconds until a cluster that is not reached is tried again: at first, and at last."""
SCAN_INTERVAL_SECONDS = 3.0
"""Seconds between two looks for clusters that were joined meanwhile."""
TICK_SECONDS = 0.25
"""Seconds between two updates of the outage tracker."""
_CLUSTER_ID = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")


class WatchedCluster:
    """One cluster."""

    def __init__(
        self,
        directory: Path,
        clock: Callable[[], float],
        on_change: Callable[[], None],
        on_events: Sequence[EventListener],
    ) -> None:
        """Raises ``ConfigRefused`` where its client.yaml is wrong."""
        self.id = directory.name
        self._directory = directory
        self.client = Client(load_context(directory))
        self.state = ClusterState()
        self.last_contact: float | None = None
        """When a server answered last, by the clock that never jumps."""
        self._leader_offset: float | None = None
        """What the clock of its leader has more than the one that never jumps."""
        self.error = ""
        """Why none answers now."""
        self.outages = OutageTracker(time.monotonic(), clock() - time.monotonic())
        self._last_majority_at = time.monotonic()
        """When the status stream last showed a majority."""
        self._on_events = on_events
        self._clock = clock
        self._on_change = on_change

    @property
    def contact_age(self) -> float | None:
        """Seconds since a server answered; None: none did yet."""
        return None if self.last_contact is None else time.monotonic() - self.last_contact

    @property
    def leader_time(self) -> float | None:
        """What the clock of its leader says now: events have its time, whatever happens to ours."""
        return None if self._leader_offset is None else time.monotonic() + self._leader_offset

    @property
    def clock_skew(self) -> float:
        """Seconds by which the clock of its leader is ahead of ours."""
        return 0.0 if self.leader_time is None else self.leader_time - self._clock()

    @property
    def name(self) -> str:
        return self.state.name or self.client.context.cluster or self.id

    def rights(self, user: User) -> Permissions:
        """Of somebody who has logged in."""
        return self.state.rights(user.name, user.groups)

    def client_for(self, user: User) -> Client:
        """Asks with his rights."""
        return self.client.on_behalf(user.name, self.state.relevant_groups(user.groups))

    async def follow(self) -> None:
        """Until cancelled. A cluster that is gone for days is no reason to end."""
        async with self.client, asyncio.TaskGroup() as tasks:
            tasks.create_task(self._run_with_retry(self._follow_status))
            tasks.create_task(self._run_with_retry(self._follow_objects))
            tasks.create_task(self._refresh_servers())
            tasks.create_task(probe_servers(self.client, self._needs_probe, self._on_status))
            tasks.create_task(self._track_outages())

    def _needs_probe(self) -> bool:
        return time.monotonic() - self._last_majority_at > STALE_STATUS_SECONDS

    async def _track_outages(self) -> None:
        while True:
            self.outages.tick(time.monotonic())
            await asyncio.sleep(TICK_SECONDS)

    async def _refresh_servers(self) -> None:
        """Where the cluster is reached, as its members change."""
        while True:
            with suppress(HasysError, OSError):
                await keep_servers(self.client, self._directory)
            await asyncio.sleep(SERVER_REFRESH_SECONDS)

    async def _follow_status(self) -> None:
        async for status in self.client.watch_status(changes_only=True, figures=True):
            if status.cluster.quorum:
                self._last_majority_at = time.monotonic()
            self._on_status(status)

    def _on_status(self, status: api.StatusResponse) -> None:
        """Take a complete status from the stream or from a probe."""
        self.last_contact, self.error = time.monotonic(), ""
        if self.outages.is_outdated(status, self.last_contact):
            return
        # A member without a majority may have another clock than the leader, whose time the events carry.
        if status.cluster.HasField("time") and (status.cluster.quorum or self._leader_offset is None):
            self.outages.clock_offset = self._leader_offset = (
                status.cluster.time.ToNanoseconds() / 1e9 - self.last_contact
            )
        self.outages.observe(status, self.last_contact)
        if status.cluster.quorum:
            self.state.apply_status(status, self.outages.change_times())
        elif self.outages.reachability is not Reachability.MAJORITY:  # otherwise this member alone is cut off
            self.state.apply_status(merge_responses(self.outages.recent_responses()), self.outages.change_times())
        self._on_change()

    async def _follow_objects(self) -> None:
        """An older cluster names the first kind that it does not know: it is asked without."""
        kinds = [*WATCHED_KINDS, *NEWER_KINDS, ACCESS_KIND]
        while True:
            try:
                return await self._watch_objects(kinds)
            except Invalid as error:
                unknown = [kind for kind in kinds if f"{kind!r} is unknown" in str(error)]
                if not unknown:
                    raise
                kinds.remove(unknown[0])
                self.state.supports_users = ACCESS_KIND in kinds

    async def _watch_objects(self, kinds: Sequence[str]) -> None:
        if not self.state.has_objects and self.outages.reachability is Reachability.NO_MAJORITY:
            await self._load_stale_objects(kinds)
        first = True
        async for response in self.client.watch(kinds):
            if first:
                self.state.clear_objects()
            first = False
            self.state.supports_users = ACCESS_KIND in kinds
            events = self.state.apply_changes(response.changes)
            self._on_change()
            for listener in self._on_events if events else ():
                await listener(self, events)

    async def _load_stale_objects(self, kinds: Sequence[str]) -> None:
        """Read the objects that one member has stored. A watch needs a majority, and without the Access objects a
        manager that starts during an outage would show the cluster to no user."""
        responses = [await self.client.list(kind, stale=True) for kind in kinds if kind != "Event"]
        self.state.apply_changes(
            api.Change(type=api.WatchResponse.ADDED, object=obj) for response in responses for obj in response.objects
        )
        self._on_change()

    async def _run_with_retry(self, follow: Callable[[], Awaitable[None]]) -> None:
        delay, monotonic = MIN_RETRY_SECONDS, asyncio.get_running_loop().time
        while True:
            started = monotonic()
            try:
                await follow()
            except (Unavailable, Unknown, Refused) as error:
                if (
                    self.contact_age is None or self.contact_age > STALE_STATUS_SECONDS
                ):  # else the cluster answers, but has no majority for a watch
                    if str(error) != self.error:
                        log.warning("%s: %s", self.name, error)
                    self.error = str(error)
                    self._on_change()
            delay = (
                MIN_RETRY_SECONDS if monotonic() - started > MAX_RETRY_SECONDS else min(MAX_RETRY_SECONDS, delay * 2)
            )
            await asyncio.sleep(delay)


EventListener = Callable[[WatchedCluster, list[objects.Event]], Awaitable[None]]


class ClusterRegistry:
    """All of them, each followed by a task of its own."""

    def __init__(self, directory: Path, clock: Callable[[], float]) -> None:
        self._directory = directory
        self._clock = clock
        self._clusters: dict[str, WatchedCluster] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._invalid: dict[Path, float] = {}
        """Directories with invalid settings, and when those were last changed."""
        self._add_lock = asyncio.Lock()
        """While a folder comes: it is met once."""
        self._listeners: set[asyncio.Event] = set()
        self.on_follow: Callable[[WatchedCluster], None] = lambda cluster: None
        """Called for each cluster before its first status arrives."""
        self.on_events: list[EventListener] = []
        """Each is given every new event once per start, those that happened meanwhile too. When one raises an error of
        hasys, the cluster is read anew and all are given what there is again."""

    def __iter__(self) -> Iterator[WatchedCluster]:
        return iter(sorted(self._clusters.values(), key=lambda cluster: cluster.name))

    def find(self, cluster_id: str) -> WatchedCluster:
        """Raises ``NotFound``."""
        if cluster_id not in self._clusters:
            raise NotFound(f"this manager does not watch a cluster {cluster_id[:64]!r}")
        return self._clusters[cluster_id]

    async def load(self) -> None:
        """Begin to follow the clusters that are already joined."""
        await self._follow_new(at_start=True)

    async def run(self) -> None:
        """Follow each cluster whose folder there is, also one that somebody joins from the command line."""
        await self.load()
        while True:
            await asyncio.sleep(SCAN_INTERVAL_SECONDS)
            await self._follow_new(at_start=False)

    async def _follow_new(self, *, at_start: bool) -> None:
        async with self._add_lock:
            for directory, mtime in (await asyncio.to_thread(self._scan_directories)).items():
                if directory.name in self._clusters or self._invalid.get(directory) == mtime:
                    continue
                try:
                    self.follow(directory) if at_start else await self._add_or_replace(directory)
                except HasysError as error:
                    self._invalid[directory] = mtime
                    log.error("%s", error)

    def _scan_directories(self) -> dict[Path, float]:
        """Folders with settings, and when these were changed."""
        files = (path for path in sorted(self._directory.glob("*/client.yaml")) if not path.parent.name.startswith("."))
        return {path.parent: path.stat().st_mtime for path in files}

    def follow(self, directory: Path) -> WatchedCluster:
        """Raises ``ConfigRefused``."""
        cluster = WatchedCluster(directory, self._clock, self.notify_change, self.on_events)
        self.on_follow(cluster)
        self._clusters[cluster.id] = cluster
        self._tasks[cluster.id] = asyncio.get_running_loop().create_task(cluster.follow(), name=f"cluster {cluster.id}")
        self.notify_change()
        return cluster

    async def remove(self, cluster_id: str) -> None:
        """Stop watching it, and forget the key for it. Raises ``NotFound``."""
        cluster = self.find(cluster_id)
        await self._stop_task(cluster.id)
        del self._clusters[cluster_id]
        await asyncio.to_thread(shutil.rmtree, self._directory / cluster.id, ignore_errors=True)
        self.notify_change()

    async def close(self) -> None:
        for cluster_id in list(self._tasks):
            await self._stop_task(cluster_id)

    async def _stop_task(self, cluster_id: str) -> None:
        task = self._tasks.pop(cluster_id)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    # ------------------------------------------------------------ who wants to know of changes
    def notify_change(self) -> None:
        for listener in self._listeners:
            listener.set()

    def subscribe(self, listener: asyncio.Event) -> Callable[[], None]:
        """It is set at each change, until what is returned is called."""
        self._listeners.add(listener)
        return lambda: self._listeners.discard(listener)

    async def join(self, token: str) -> WatchedCluster:
        """Get into the cluster whose ``hasys manager invite`` printed this. Raises ``HasysError`` in one line."""
        async with self._add_lock:
            return await self._add_or_replace(await join_manager(token, self._new_directory))

    async def _add_or_replace(self, directory: Path) -> WatchedCluster:
        """A cluster that is watched already has let the manager in anew: its past, and links to it, go on."""
        ca = _read_or_empty(load_context(directory).ca)
        matches = (
            cluster for cluster in self._clusters.values() if ca and ca == _read_or_empty(cluster.client.context.ca)
        )
        existing = next(matches, None)
        if existing is None:
            return self.follow(directory)
        await self._stop_task(existing.id)
        await asyncio.to_thread(_replace_directory, self._directory / existing.id, directory)
        return self.follow(self._directory / existing.id)

    def _new_directory(self, name: str) -> Path:
        """For a cluster of this name: a folder that there is not yet."""
        slug = re.sub(r"[^a-z0-9]+", "-", name.lower()).strip("-")[:50] or "cluster"
        candidates = (f"{slug}-{n}" if n > 1 else slug for n in range(1, 1000))
        directory = next(
            self._directory / candidate for candidate in candidates if not (self._directory / candidate).exists()
        )
        assert _CLUSTER_ID.fullmatch(directory.name)
        return directory


def _read_or_empty(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError:  # whoever follows the cluster says so
        return b""


def _replace_directory(old: Path, new: Path) -> None:
    """Folders that begin with a point are no clusters."""
    backup = old.with_name(f".left-{old.name}")
    shutil.rmtree(backup, ignore_errors=True)
    old.rename(backup)
    new.rename(old)
    shutil.rmtree(backup, ignore_errors=True)
