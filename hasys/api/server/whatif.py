"""The WhatIf service: what an operation, or the loss of a node, would do now. Reads alone."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterable, Mapping
from typing import TypeVar

from hasys.api.schema.convert import duration, seconds
from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.server.calls import Call
from hasys.api.server.operations import check
from hasys.model.errors import NotFound, Unavailable
from hasys.model.records import OperationState
from hasys.model.view import Group, View
from hasys.placement import choice, destinations, whatif
from hasys.store.machine import Machine
from hasys.store.status import StatusSource
from hasys.store.values import operation_of
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_Event = TypeVar("_Event")
_Answer = TypeVar("_Answer")
_MOVE, _FAILOVER = "MoveStarted", "FailoverStarted"
"""Events that begin a move in order, and one by force."""


class WhatIf:
    """Serves on the leader alone."""

    def __init__(self, machine: Machine, status: StatusSource, clock: Callable[[], float]) -> None:
        self._machine = machine
        self._status = status
        self._clock = clock
        self._one = asyncio.Lock()

    async def ask(self, request: api.WhatIfRequest, call: Call) -> api.WhatIfResponse:
        """A new leader first hears every node, which takes it a moment."""
        if request.WhichOneof("event") == "operation":
            return await self._asked(request.operation, call.caller.actor, await self._view())
        node = request.lost or request.unplugged.node or request.site_of
        if not node:
            raise Invalid((), "name an operation, or a node that is lost")
        view = await self._view()
        if node not in view.nodes:
            raise NotFound(f"Node {node[:80]!r} does not exist")
        answer = api.WhatIfResponse()
        if request.site_of:
            fates = await self._worked_out(whatif.site_lost, node, view)
        elif request.lost or self._cuts_off(node, request.unplugged.interface):
            fates = await self._worked_out(whatif.lost, node, view)
        else:
            fates = await self._worked_out(whatif.unplugged, (node, request.unplugged.interface), view)
        await self._tell(answer, view, fates)
        return answer

    def _cuts_off(self, node: str, interface: str) -> bool:
        """Do the other members reach the node by this interface alone? Raises ``NotFound`` when it has none such."""
        told, stored = self._status.figures.of(node), self._machine.node(node)
        own = dict(told.addresses) if told is not None else {}
        if interface not in own.values():
            known = ", ".join(sorted({*own.values()} - {"lo"})) or "it has told none yet"
            raise NotFound(f"{node} has no interface {interface[:40]!r}: {known}")
        return stored is not None and all(own.get(address) == interface for address in stored.spec.addresses)

    async def _view(self) -> View:
        while True:
            view = self._status.view(self._clock())
            if view is None:
                raise Unavailable("this server does not lead any more: ask again")
            if (early := whatif.known_at(view) - view.now) <= 0:
                return view
            await asyncio.sleep(early)

    async def _worked_out(self, decided: Callable[[_Event, View], _Answer], event: _Event, view: View) -> _Answer:
        """With a thousand groups it takes a second, and this process sends heartbeats: in a thread, one at a time."""
        async with self._one:
            return await asyncio.to_thread(decided, event, view)

    async def _asked(self, spec: pb.OperationSpec, actor: str, view: View) -> api.WhatIfResponse:
        operation = pb.Operation(spec=spec)
        operation.spec.ClearField("at")  # as if it began now
        operation.metadata.name, operation.spec.actor = "what-if", actor
        check(Ref("Operation", "", operation.metadata.name), spec, self._machine)
        asked = operation_of(operation, view.now)
        record, fates = await self._worked_out(whatif.asked, asked, view)
        answer = api.WhatIfResponse(refused=record.state is OperationState.FAILED, message=record.message)
        if answer.refused:
            answer.needs = await self._worked_out(whatif.needs, asked, view)
        await self._tell(answer, view, fates)
        return answer

    async def _tell(self, answer: api.WhatIfResponse, view: View, fates: Mapping[str, whatif.Fate]) -> None:
        lasted = last_times(obj.event for obj in reversed(self._machine.list("Event"))) if fates else {}
        for name, fate in sorted(fates.items()):
            await asyncio.sleep(0)  # there may be many
            group = view.groups[name]
            if group.owner and not fate.in_order:
                continue  # the other nodes of its farm serve
            one = answer.groups.add(name=name, node=fate.before, target=fate.node, reason=fate.reason, alone=fate.alone)
            for node in choice.ranked(group):
                target = destinations.once_prepared(group, node, view) if node == fate.node else group
                why = choice.why_not(node, target, view) or choice.unable(node, group, view)
                if node != fate.before and why:
                    one.obstacles[node] = why
                if gate := choice.gated(node, group):
                    one.gates[node] = gate
            if fate.node in ("", fate.before):
                continue
            if (name, fate.in_order) in lasted:
                one.expected.CopyFrom(duration(lasted[name, fate.in_order]))
            if (longest := self._longest(group, fate, view)) < math.inf:
                one.longest.CopyFrom(duration(round(longest, 3)))

    def _longest(self, group: Group, fate: whatif.Fate, view: View) -> float:
        """By the settings. Of two nodes only a move in order has a bound that the leader knows."""
        if fate.in_order:
            return group.stop_timeout + self._status.bound(group, view)
        return math.inf if view.by_tokens or fate.reason else self._status.bound(group, view)


def last_times(newest_first: Iterable[pb.Event]) -> dict[tuple[str, bool], float]:
    """(group, in order) -> seconds that its last such move took: from its beginning, or the first sign of a fault,
    until it ran again."""
    ran: dict[tuple[str, int], float] = {}
    found: dict[tuple[str, bool], float] = {}
    for event in newest_first:
        group = event.regarding.name
        if event.regarding.kind != "Group":
            continue
        if event.reason == "GroupRunning":
            ran[group, event.epoch] = seconds(event.duration)
        elif event.reason in (_MOVE, _FAILOVER) and (group, event.epoch) in ran:
            before = seconds(event.duration) if event.reason == _FAILOVER else 0.0
            found.setdefault((group, event.reason == _MOVE), before + ran[group, event.epoch])
    return found
