"""What a caller may do in which groups, by the objects of kind Access and Manager that are stored now."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence

from hasys.api.client.auth import MANAGER, Caller
from hasys.api.schema.access import Rights, Role, names, rights
from hasys.api.schema.errors import Denied
from hasys.api.schema.kinds import Ref, metadata, ref_of
from hasys.model import level
from hasys.store.machine import Changed, Machine
from hasys.v1 import objects_pb2 as pb

SILENT = 90 * 86_400
"""Seconds after which a manager that never asked anything is forgotten."""


class Accesses:
    """Looks rights up, and tells who waits when some may have changed."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._decides: dict[Ref, object] = {}
        """What rights depend on, of each object that may say something of them."""
        self.changed_at = 0
        """Resource version of the last change that may have changed somebody's rights."""
        self.news = asyncio.Event()
        """Set at the next one, and then replaced."""
        self._reread()
        machine.subscribe(self._on_applied)

    @property
    def served(self) -> bool:
        """Does every member know these kinds? Until then persons and managers are viewers."""
        return self._machine.level >= level.of_kind("Access")

    def of(self, caller: Caller) -> Rights:
        """Raises :class:`Denied` for a manager that is not let in, and for somebody without any right."""
        ceiling = self._ceiling(caller) if caller.role == MANAGER else Role.ADMINISTRATOR
        if not self.served or caller.person is None:
            return Rights(Role.VIEWER)
        who = caller.person
        own = [obj.access for obj in self._machine.list("Access") if names(obj.access, who.name, who.groups)]
        found = rights(own, (obj.group for obj in self._machine.list("Group")), ceiling)
        if found.anywhere < Role.VIEWER:
            raise Denied(f"{caller.actor} has no access here: an administrator gives it with an object of kind Access")
        return found

    def _ceiling(self, caller: Caller) -> Role:
        """What the manager may do at most."""
        if not self.served:
            return Role.VIEWER
        again = "'hasys manager invite' on a node lets it in"
        obj = self._machine.get(Ref("Manager", "", caller.name))
        if obj is None or obj.manager.spec.certificate != caller.certificate:
            raise Denied(f"manager {caller.name!r} is not let in here, or not any more: {again}")
        manager = obj.manager
        seen = manager.status.seen.seconds or manager.metadata.created.seconds
        if time.time() - seen > SILENT:
            raise Denied(f"manager {caller.name!r} was silent for {SILENT // 86_400} days: {again} again")
        return min(Role(manager.spec.ceiling), Role.EDITOR)

    def deciding(self) -> frozenset[str]:
        """Keys of the labels by which somebody has rights."""
        return frozenset(key for obj in self._machine.list("Access") for key in obj.access.spec.labels)

    # ------------------------------------------------------------ news
    def _on_applied(self, index: int, changes: Sequence[Changed]) -> None:
        if not changes:
            self._reread()
        elif not sum(self._concerns(change.ref) for change in changes):  # all of them: each is remembered
            return
        self.changed_at = index
        news, self.news = self.news, asyncio.Event()
        news.set()

    def _concerns(self, ref: Ref) -> bool:
        if ref.kind not in _DECIDING:
            return False
        before, obj = self._decides.pop(ref, None), self._machine.get(ref)
        if obj is not None:
            self._decides[ref] = _deciding(obj)
        return self._decides.get(ref) != before

    def _reread(self) -> None:
        self._decides = {ref_of(obj): _deciding(obj) for kind in _DECIDING for obj in self._machine.list(kind)}
        self.changed_at = self._machine.revision


_DECIDING = ("Group", "Access", "Manager", "Cluster")


def _deciding(obj: pb.Object) -> object:
    """What of an object somebody's rights depend on."""
    match obj.WhichOneof("kind"):
        case "cluster":
            return obj.cluster.status.level
        case "group":
            return dict(labels) if (labels := obj.group.metadata.labels) else {}
    return metadata(obj).uid, metadata(obj).generation
