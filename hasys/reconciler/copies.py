"""The copies of databases on this node: each follows the primary until its group comes here, and again after it left.

A group's resources run under its lease. A copy that follows serves nobody, so it runs beside them; when the group
comes, the resource's driver takes it as it runs and opens it for writing.
"""

from __future__ import annotations

import hmac
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import anyio
from anyio import to_thread
from anyio.abc import TaskGroup

from hasys.api.schema.kinds import Ref
from hasys.lease.wire import parse_secret
from hasys.model.errors import HasysError, Refused
from hasys.postgresql.cluster import find
from hasys.postgresql.copy import HIDDEN, Copy
from hasys.postgresql.port import Peer, Standing, State
from hasys.postgresql.threads import Threads
from hasys.quarantine import Quarantine
from hasys.reconciler.cache import Cache
from hasys.reconciler.cluster import Cluster
from hasys.reconciler.copytalk import far_nodes
from hasys.reconciler.ledger import Ledger
from hasys.reconciler.parts import ref_of
from hasys.reconciler.reporter import Reporter
from hasys.resources.cgroup import AGENT, COPIES, HANGS, Cgroup
from hasys.resources.output import Outputs
from hasys.resources.port import Permanent, Place
from hasys.resources.records import Records
from hasys.resources.service import Home
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

AGAIN = 1.0
"""Seconds until a copy that could not be stopped is stopped again."""
BROKEN_AGAIN = 30.0
"""Seconds until a copy that does not go on by itself is looked at again: somebody may have mended it."""


Opens = Callable[
    [str, Home, Callable[[], None], Callable[[str, str], None], Callable[[], Sequence[str]]], Awaitable[Copy]
]
"""Makes the copy of a cluster (``15/main``) in its home; the others are called when its standing differs, with the
reason and the cause of an event, and for the networks of its clients."""


def opener(secret: Path, quarantine: Quarantine) -> Opens:
    """``secret``: the cluster's lease secret."""

    async def opened(
        cluster: str,
        home: Home,
        told: Callable[[], None],
        event: Callable[[str, str], None],
        clients: Callable[[], Sequence[str]],
    ) -> Copy:
        found = await Threads().run(find, cluster)
        group = home.place.group.removeprefix(HIDDEN)
        password = await to_thread.run_sync(password_of, secret, group, home.place.name)
        return Copy(found, home, home.place.node, password, told, event, clients, quarantine=quarantine)

    return opened


@dataclass(frozen=True, slots=True)
class Around:
    """What the copies of this node need of the agent."""

    node: str
    cache: Cache
    cluster: Cluster
    reporter: Reporter
    tasks: TaskGroup
    base: Cgroup
    """The directory of this node's cgroups."""
    records: Records
    outputs: Outputs
    open: Opens
    """:func:`opener`, but for tests."""


def password_of(secret: Path, group: str, name: str) -> str:
    """By which the copies of a database let each other in: the same on every node that votes, and stored nowhere."""
    try:
        key = parse_secret(secret.read_bytes())
    except OSError as e:
        raise Refused(f"{secret}: {e.strerror}: copies of a database live on nodes that vote") from None
    return hmac.digest(key, f"hasys copies 1\0{group}/{name}".encode(), "sha256").hex()


class Kept(Ledger):
    """One copy, the store's record of it, and who has it: the task that lets it follow, or the driver."""

    def __init__(self, around: Around, resource: pb.PostgreSQL, before: Kept | None = None) -> None:
        """``before``: who had the same data until a moment ago."""
        super().__init__(around.node, around.cache, around.cluster, ref_of(resource))
        self.uid = resource.metadata.uid
        self.told: Callable[[], None] = lambda: None
        """Called when the copy's standing differs; its driver listens."""
        self.spec = resource.spec
        """The newest that this node knows."""
        self._around = around
        self._before = before
        self._over = anyio.Event()
        self._copy: Copy | None = None
        self._scope = anyio.CancelScope()
        self._idle = anyio.Event()
        self._idle.set()

    @property
    def cgroup(self) -> Path:
        """Of its server, wherever the group is."""
        return self._around.base.path / COPIES / self.ref.group / self.ref.name

    # ------------------------------------------------------------ the others
    def peers(self) -> Sequence[Peer]:
        """The other nodes of the group."""
        return [peer for name in self.others() if (peer := self._peer(name)) is not None]

    def _primary(self) -> Peer | None:
        """Whom to follow; None: nobody led yet, or this very node did."""
        return self._peer(self.record.primary)

    def _peer(self, name: str) -> Peer | None:
        node, here = self._around.cache.nodes.get(name), self._around.node
        if node is None or name == here:
            return None
        far = name in far_nodes(here, self._around.cache, self.ref.group)
        group = self._around.cache.groups.get(self.ref.group)
        destination = group is not None and group.status.destination == name
        return Peer(name, ",".join(node.spec.addresses), far, destination)

    # ------------------------------------------------------------ who has it
    def follow(self) -> None:
        """Let it follow the primary, unless it does."""
        if self._idle.is_set():
            self._idle, self._scope = anyio.Event(), anyio.CancelScope()
            self._around.tasks.start_soon(self._follow, self._scope, self._idle)

    async def _follow(self, scope: anyio.CancelScope, ended: anyio.Event) -> None:
        try:
            with scope:
                while True:
                    try:
                        await (await self.copy()).follow(self.book(0), self._primary)
                    except HasysError as e:
                        self._say(Standing(State.BROKEN, str(e)))
                    except Exception as e:  # the other groups of this node go on
                        log.exception("%s of %s: it follows nobody", self.ref, self.ref.group)
                        self._say(Standing(State.BROKEN, f"internal error: {type(e).__name__}: {e}"))
                    await anyio.sleep(BROKEN_AGAIN)
        finally:
            ended.set()

    async def take(self) -> None:
        """It follows no more, and its server goes on: whoever took it has it until :meth:`follow`."""
        self._scope.cancel()
        await self._idle.wait()

    async def copy(self) -> Copy:
        """Raises ``HasysError`` when there is no such cluster on this node."""
        if self._before is not None:
            await self._before._over.wait()
            self._before = None
        if self._copy is None:
            a, (_, group, name) = self._around, self.ref
            place = Place(a.node, f"{HIDDEN}{group}", name, 0)  # no sweep of the group forgets its records
            helpers = Cgroup(a.base.path / AGENT / f"{group}.{name}")
            home = Home(place, Cgroup(self.cgroup), helpers, a.records, a.outputs)
            self._copy = await a.open(self.spec.cluster, home, self._changed, self._event, lambda: self.spec.clients)
        return self._copy

    @property
    def standing(self) -> Standing:
        return Standing() if self._copy is None else self._copy.standing

    async def stop(self, *, force: bool) -> None:
        """See :meth:`Copy.stop`."""
        await self.take()
        try:
            copy = await self.copy()
        except Permanent:  # its folders or programs are gone: what an earlier agent left cannot be asked to end
            await Cgroup(self.cgroup).empty(hanging=HANGS)
        else:
            await copy.stop(force=force)

    async def end(self) -> None:
        """The resource is gone, or this node has left its group: the cluster is the distribution's again."""
        while not self._over.is_set():
            try:
                await self.stop(force=False)
                last = self.record.primary == self._around.node and not self._goes_on()
                await (await self.copy()).give_back(primary=last)
            except Permanent as e:
                log.warning("%s of %s: %s", self.ref, self.ref.group, e)
            except Exception as e:
                log.warning("%s of %s: %s: %s", self.ref, self.ref.group, type(e).__name__, e)
                await anyio.sleep(AGAIN)
                continue
            self._over.set()

    def _goes_on(self) -> bool:
        """Is the database still wanted, on other nodes?"""
        found = self._around.cache.resources(self.ref.group).get(self.ref.name)
        return found is not None and not found.metadata.HasField("deleting")

    # ------------------------------------------------------------ what is told
    def _changed(self) -> None:
        if self._copy is not None:
            self._say(self._copy.standing)
        self.told()

    def _say(self, standing: Standing) -> None:
        status = pb.CopyStatus(state=standing.state.value, message=standing.message)
        self._around.reporter.copy(self.ref, status)

    def _event(self, reason: str, cause: str) -> None:
        self._around.reporter.event(reason, self.ref, self.record.epoch, cause)


class CopiesHere:
    """All of this node."""

    def __init__(self, around: Around) -> None:
        self._around = around
        self._kept: dict[Ref, Kept] = {}

    def recall(self, before: Cache) -> set[str]:
        """What an earlier agent kept, by the last known objects: it may have to end. Returns the groups to look at."""
        groups = set()
        for name, group in before.groups.items():
            if all(node.name != self._around.node for node in group.spec.nodes):
                continue
            for resource in before.resources(name).values():
                if isinstance(resource, pb.PostgreSQL) and (ref := ref_of(resource)) not in self._kept:
                    self._kept[ref] = kept = Kept(self._around, resource)
                    kept.heard(group)
                    groups.add(name)
        return groups

    def standing(self, group: str, name: str) -> Standing | None:
        """How the copy of a resource is; None: this node has none."""
        kept = self._kept.get(Ref("PostgreSQL", group, name))
        return None if kept is None else kept.standing

    def of(self, resource: pb.PostgreSQL) -> Kept:
        """The copy of a resource."""
        ref = ref_of(resource)
        kept = self._kept.get(ref)
        if kept is None or kept.uid != resource.metadata.uid:
            if kept is not None:
                self._around.tasks.start_soon(kept.end)
            kept = self._kept[ref] = Kept(self._around, resource, kept)
        kept.spec = resource.spec
        return kept

    def stand_by(self, group: str) -> None:
        """The group is not served here: its copies follow, and those that nobody wants any more end."""
        found = self._around.cache.groups.get(group)
        here = found is not None and any(node.name == self._around.node for node in found.spec.nodes)
        is_deleted = found is not None and found.metadata.HasField("deleting")
        if found is not None and here and is_deleted and found.status.assignment.node not in ("", self._around.node):
            return  # The primary needs its standby until the applications have stopped.
        wanted = [
            resource
            for resource in self._around.cache.resources(group).values()
            if here and isinstance(resource, pb.PostgreSQL) and not resource.metadata.HasField("deleting")
        ]
        for resource in wanted:
            self.of(resource).follow()
        self._end(group, set(map(ref_of, wanted)))

    def forget(self, group: str) -> None:
        """The group is served here: end the copies whose resource is gone."""
        there = self._around.cache.resources(group).values()
        self._end(group, set(map(ref_of, there)))

    def _end(self, group: str, wanted: set[Ref]) -> None:
        for ref in self._kept.keys() - wanted:
            if ref.group == group:
                self._around.tasks.start_soon(self._kept.pop(ref).end)

    async def withdraw(self, group: str) -> None:
        """What is left of the group here is about to be killed: nobody starts it anew meanwhile."""
        for ref, kept in list(self._kept.items()):
            if ref.group == group:
                await kept.take()
