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
from hasys.api.schema.access import Rights
from hasys.api.schema.errors import Invalid
from hasys.manager.accounts import Person
from hasys.manager.outages.probe import merge_answers, probe_servers
from hasys.manager.outages.tracker import DOUBT, Contact, OutageTracker
from hasys.manager.picture import Picture
from hasys.model.errors import HasysError, NotFound, Refused, Unavailable, Unknown
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

log = logging.getLogger("hasys.manager")

WATCHED = (
    "Group", "VirtualIP", "Application", "Delay", "SharedDisk", "Database", "Command", "SystemdUnit",
    "ReplicatedVolume", "PostgreSQL", "Event", "Cluster",
)  # fmt: skip
RIGHTS = "Access"
"""A kind that older clusters do not have."""
NEWER = ("ReplicatedDirectory", "ConfigFile", "Share", "LoadBalancer", "DnsName")
"""Kinds that clusters of the version before do not have."""
MEMBERS = 600.0
"""Seconds between two looks who the members are."""
AGAIN, OFTEN = 1.0, 5.0
"""Seconds until a cluster that is not reached is tried again: at first, and at last."""
LOOK = 3.0
"""Seconds between two looks for clusters that were joined meanwhile."""
TICK = 0.25
"""Seconds between two updates of the outage tracker."""
_ID = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")


class Cluster:
    """One cluster."""

    def __init__(
        self, folder: Path, clock: Callable[[], float], changed: Callable[[], None], on_events: Sequence[Listener]
    ) -> None:
        """Raises ``ConfigRefused`` where its client.yaml is wrong."""
        self.id = folder.name
        self._folder = folder
        self.client = Client(load_context(folder))
        self.picture = Picture()
        self.heard: float | None = None
        """When a server answered last, by the clock that never jumps."""
        self._leader: float | None = None
        """What the clock of its leader has more than the one that never jumps."""
        self.trouble = ""
        """Why none answers now."""
        self.outages = OutageTracker(time.monotonic(), clock() - time.monotonic())
        self._streamed = time.monotonic()
        """When the status stream last showed a majority."""
        self._on_events = on_events
        self._clock = clock
        self._changed = changed

    @property
    def age(self) -> float | None:
        """Seconds since a server answered; None: none did yet."""
        return None if self.heard is None else time.monotonic() - self.heard

    @property
    def time(self) -> float | None:
        """What the clock of its leader says now: events have its time, whatever happens to ours."""
        return None if self._leader is None else time.monotonic() + self._leader

    @property
    def ahead(self) -> float:
        """Seconds by which the clock of its leader is ahead of ours."""
        return 0.0 if self.time is None else self.time - self._clock()

    @property
    def name(self) -> str:
        return self.picture.name or self.client.context.cluster or self.id

    def rights(self, person: Person) -> Rights:
        """Of somebody who has logged in."""
        return self.picture.rights(person.name, person.groups)

    def client_for(self, person: Person) -> Client:
        """Asks with his rights."""
        return self.client.on_behalf(person.name, self.picture.that_count(person.groups))

    async def follow(self) -> None:
        """Until cancelled. A cluster that is gone for days is no reason to end."""
        async with self.client, asyncio.TaskGroup() as tasks:
            tasks.create_task(self._again(self._follow_status))
            tasks.create_task(self._again(self._follow_objects))
            tasks.create_task(self._keep_servers())
            tasks.create_task(probe_servers(self.client, self._needs_probe, self._see))
            tasks.create_task(self._track_outages())

    def _needs_probe(self) -> bool:
        return time.monotonic() - self._streamed > DOUBT

    async def _track_outages(self) -> None:
        while True:
            self.outages.tick(time.monotonic())
            await asyncio.sleep(TICK)

    async def _keep_servers(self) -> None:
        """Where the cluster is reached, as its members change."""
        while True:
            with suppress(HasysError, OSError):
                await keep_servers(self.client, self._folder)
            await asyncio.sleep(MEMBERS)

    async def _follow_status(self) -> None:
        async for status in self.client.watch_status(changes_only=True, figures=True):
            if status.cluster.quorum:
                self._streamed = time.monotonic()
            self._see(status)

    def _see(self, status: api.StatusResponse) -> None:
        """Take a complete status from the stream or from a probe."""
        self.heard, self.trouble = time.monotonic(), ""
        if self.outages.is_outdated(status, self.heard):
            return
        # A member without a majority may have another clock than the leader, whose time the events carry.
        if status.cluster.HasField("time") and (status.cluster.quorum or self._leader is None):
            self.outages.offset = self._leader = status.cluster.time.ToNanoseconds() / 1e9 - self.heard
        self.outages.see(status, self.heard)
        if status.cluster.quorum:
            self.picture.see(status, self.outages.changed_at())
        elif self.outages.contact is not Contact.MAJORITY:  # otherwise this member alone is cut off
            self.picture.see(merge_answers(self.outages.answers()), self.outages.changed_at())
        self._changed()

    async def _follow_objects(self) -> None:
        """An older cluster names the first kind that it does not know: it is asked without."""
        kinds = [*WATCHED, *NEWER, RIGHTS]
        while True:
            try:
                return await self._learn(kinds)
            except Invalid as error:
                unknown = [kind for kind in kinds if f"{kind!r} is unknown" in str(error)]
                if not unknown:
                    raise
                kinds.remove(unknown[0])
                self.picture.knows_persons = RIGHTS in kinds

    async def _learn(self, kinds: Sequence[str]) -> None:
        if not self.picture.has_objects and self.outages.contact is Contact.NO_MAJORITY:
            await self._learn_stored(kinds)
        first = True
        async for answer in self.client.watch(kinds):
            if first:
                self.picture.forget_objects()
            first = False
            self.picture.knows_persons = RIGHTS in kinds
            events = self.picture.learn(answer.changes)
            self._changed()
            for listener in self._on_events if events else ():
                await listener(self, events)

    async def _learn_stored(self, kinds: Sequence[str]) -> None:
        """Read the objects that one member has stored. A watch needs a majority, and without the Access objects a
        manager that starts during an outage would show the cluster to no user."""
        lists = [await self.client.list(kind, stale=True) for kind in kinds if kind != "Event"]
        self.picture.learn(
            api.Change(type=api.WatchResponse.ADDED, object=one) for found in lists for one in found.objects
        )
        self._changed()

    async def _again(self, follow: Callable[[], Awaitable[None]]) -> None:
        pause, steady = AGAIN, asyncio.get_running_loop().time
        while True:
            began = steady()
            try:
                await follow()
            except (Unavailable, Unknown, Refused) as error:
                if self.age is None or self.age > DOUBT:  # else the cluster answers, but has no majority for a watch
                    if str(error) != self.trouble:
                        log.warning("%s: %s", self.name, error)
                    self.trouble = str(error)
                    self._changed()
            pause = AGAIN if steady() - began > OFTEN else min(OFTEN, pause * 2)
            await asyncio.sleep(pause)


Listener = Callable[[Cluster, list[objects.Event]], Awaitable[None]]


class Clusters:
    """All of them, each followed by a task of its own."""

    def __init__(self, folder: Path, clock: Callable[[], float]) -> None:
        self._folder = folder
        self._clock = clock
        self._known: dict[str, Cluster] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._refused: dict[Path, float] = {}
        """Directories with invalid settings, and when those were last changed."""
        self._meeting = asyncio.Lock()
        """While a folder comes: it is met once."""
        self._listeners: set[asyncio.Event] = set()
        self.on_follow: Callable[[Cluster], None] = lambda cluster: None
        """Called for each cluster before its first status arrives."""
        self.on_events: list[Listener] = []
        """Each is given every new event once per start, those that happened meanwhile too. When one raises an error of
        hasys, the cluster is read anew and all are given what there is again."""

    def __iter__(self) -> Iterator[Cluster]:
        return iter(sorted(self._known.values(), key=lambda one: one.name))

    def find(self, key: str) -> Cluster:
        """Raises ``NotFound``."""
        if key not in self._known:
            raise NotFound(f"this manager does not watch a cluster {key[:64]!r}")
        return self._known[key]

    async def load(self) -> None:
        """Begin to follow the clusters that are already joined."""
        await self._follow_new(at_start=True)

    async def run(self) -> None:
        """Follow each cluster whose folder there is, also one that somebody joins from the command line."""
        await self.load()
        while True:
            await asyncio.sleep(LOOK)
            await self._follow_new(at_start=False)

    async def _follow_new(self, *, at_start: bool) -> None:
        async with self._meeting:
            for folder, changed in (await asyncio.to_thread(self._joined)).items():
                if folder.name in self._known or self._refused.get(folder) == changed:
                    continue
                try:
                    self.follow(folder) if at_start else await self._meet(folder)
                except HasysError as error:
                    self._refused[folder] = changed
                    log.error("%s", error)

    def _joined(self) -> dict[Path, float]:
        """Folders with settings, and when these were changed."""
        found = (path for path in sorted(self._folder.glob("*/client.yaml")) if not path.parent.name.startswith("."))
        return {path.parent: path.stat().st_mtime for path in found}

    def follow(self, folder: Path) -> Cluster:
        """Raises ``ConfigRefused``."""
        cluster = Cluster(folder, self._clock, self.changed, self.on_events)
        self.on_follow(cluster)
        self._known[cluster.id] = cluster
        self._tasks[cluster.id] = asyncio.get_running_loop().create_task(cluster.follow(), name=f"cluster {cluster.id}")
        self.changed()
        return cluster

    async def remove(self, key: str) -> None:
        """Stop watching it, and forget the key for it. Raises ``NotFound``."""
        cluster = self.find(key)
        await self._end(cluster.id)
        del self._known[key]
        await asyncio.to_thread(shutil.rmtree, self._folder / cluster.id, ignore_errors=True)
        self.changed()

    async def close(self) -> None:
        for key in list(self._tasks):
            await self._end(key)

    async def _end(self, key: str) -> None:
        task = self._tasks.pop(key)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    # ------------------------------------------------------------ who wants to know of changes
    def changed(self) -> None:
        for listener in self._listeners:
            listener.set()

    def listen(self, listener: asyncio.Event) -> Callable[[], None]:
        """It is set at each change, until what is returned is called."""
        self._listeners.add(listener)
        return lambda: self._listeners.discard(listener)

    async def join(self, token: str) -> Cluster:
        """Get into the cluster whose ``hasys manager invite`` printed this. Raises ``HasysError`` in one line."""
        async with self._meeting:
            return await self._meet(await join_manager(token, self._new_folder))

    async def _meet(self, folder: Path) -> Cluster:
        """A cluster that is watched already has let the manager in anew: its past, and links to it, go on."""
        authority = _text(load_context(folder).ca)
        same = (one for one in self._known.values() if authority and authority == _text(one.client.context.ca))
        known = next(same, None)
        if known is None:
            return self.follow(folder)
        await self._end(known.id)
        await asyncio.to_thread(_replace, self._folder / known.id, folder)
        return self.follow(self._folder / known.id)

    def _new_folder(self, name: str) -> Path:
        """For a cluster of this name: a folder that there is not yet."""
        plain = re.sub(r"[^a-z0-9]+", "-", name.lower()).strip("-")[:50] or "cluster"
        numbers = (f"{plain}-{n}" if n > 1 else plain for n in range(1, 1000))
        folder = next(self._folder / one for one in numbers if not (self._folder / one).exists())
        assert _ID.fullmatch(folder.name)
        return folder


def _text(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError:  # whoever follows the cluster says so
        return b""


def _replace(old: Path, new: Path) -> None:
    """Folders that begin with a point are no clusters."""
    left = old.with_name(f".left-{old.name}")
    shutil.rmtree(left, ignore_errors=True)
    old.rename(left)
    new.rename(old)
    shutil.rmtree(left, ignore_errors=True)
