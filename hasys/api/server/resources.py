"""The Resources service: apply, get, list, watch, delete, report."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from typing import TypeVar

from hasys.api.schema.claims import first_step, held, replaced
from hasys.api.schema.convert import seconds, settle_timing
from hasys.api.schema.deletion import check_deletion
from hasys.api.schema.errors import Fault, Invalid, Relist, TooLarge
from hasys.api.schema.eventfilter import wanted
from hasys.api.schema.kinds import KINDS, Ref, has_labels, inner, ref_of
from hasys.api.schema.rules import fill_defaults
from hasys.api.schema.validation import check_objects
from hasys.api.schema.voters import check_etcd, check_voters
from hasys.api.server.calls import Call, Writer, told
from hasys.api.server.changes import events_of, same_intent
from hasys.api.server.clocks import Delays
from hasys.api.server.copies import change_copies
from hasys.api.server.copyset import change_copyset
from hasys.api.server.eventlist import chosen, missed
from hasys.api.server.files import edited, keep_text
from hasys.api.server.interfaces import not_heard, settle, taken
from hasys.api.server.reports import OLDEST, Receipt, plan_report
from hasys.api.server.streams import OF_NODES, OF_ONE_NODE, Streams
from hasys.model import level
from hasys.model.errors import Conflict, HasysError, NotFound
from hasys.store.figures import RATE, Figures
from hasys.store.machine import Machine
from hasys.store.neighbourhoods import Neighbourhoods
from hasys.store.watch import WatchHub
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

OBJECTS = 5_000
"""Most objects of one apply."""
HEARD = 3.5
"""Seconds in which every node that is well has told a new leader its interfaces."""
REREADS = 5
"""How often something is worked out anew because the state changed in between."""
_Answer = TypeVar("_Answer")


class Resources:
    """Serves on the leader alone; knows nothing of gRPC."""

    def __init__(
        self,
        machine: Machine,
        hub: WatchHub,
        neighbourhoods: Neighbourhoods,
        writer: Writer,
        streams: Streams,
        figures: Figures,
        policy: str = "",
        *,
        in_etcd: bool = False,
    ) -> None:
        """``policy``: of two nodes without a witness."""
        self._machine = machine
        self._hub = hub
        self._neighbourhoods = neighbourhoods
        self._of_nodes = Streams(OF_NODES, OF_ONE_NODE)
        self._writer = writer
        self._streams = streams
        self._figures = figures
        self._policy, self._in_etcd = policy, in_etcd
        self._delays = Delays(time.monotonic)

    # ------------------------------------------------------------ reads
    async def get(self, request: api_pb2.GetRequest, call: Call) -> pb.Object:
        return self._find(Ref.of_key(request.key))

    async def list(self, request: api_pb2.ListRequest, call: Call) -> api_pb2.ListResponse:
        """Objects of a kind and group, and the version to watch from."""
        if request.kind and request.kind not in KINDS:
            raise Invalid((), f"kind {request.kind[:40]!r} is unknown: use one of {', '.join(KINDS)}")
        version = self._machine.revision
        if request.labels:  # which no event has
            every = self._machine.list(request.kind, request.group)
            found = [obj for obj in every if has_labels(obj, request.labels)][: request.limit or None]
            return api_pb2.ListResponse(objects=found, resource_version=version)
        if not request.HasField("events"):
            found = self._machine.list(request.kind, request.group, request.limit)
            return api_pb2.ListResponse(objects=found, resource_version=version)
        passes, gone = wanted(request.events), missed(self._machine.list("Event"), request.events)
        found = self._machine.list(request.kind, request.group)
        events = [obj for obj in found if obj.HasField("event")]
        others = found[: len(found) - len(events)][: request.limit or None]
        events = await chosen(events, passes, request.limit, oldest=bool(request.events.after))
        return api_pb2.ListResponse(objects=[*others, *events], resource_version=version, missed_events=gone)

    async def watch(self, request: api_pb2.WatchRequest, call: Call) -> AsyncIterator[api_pb2.WatchResponse]:
        """Changes as they are committed. Raises ``Relist`` when the version is out of reach."""
        for kind in request.kinds:
            if kind not in KINDS:
                raise Invalid((), f"kind {kind[:40]!r} is unknown: use one of {', '.join(KINDS)}")
        start = getattr(request, "from")  # a keyword of Python
        filtered = any(field.name != "after" for field, _ in request.events.ListFields())  # that one only resumes
        if request.node and (request.group or request.labels or filtered):
            raise Invalid((), "a watch for a node's agent takes kinds, and no other filter")
        if request.node and self._neighbourhoods.needed:
            call.caller.must_speak_for(request.node, "watch")
            if start:
                raise Relist("in a cluster as large as this one a node hears only what concerns it: list again")
            with self._of_nodes.opened(call.caller):
                async with aclosing(self._neighbourhoods.watch(request.node, request.kinds)) as answers:
                    async for answer in answers:
                        yield answer
            return
        passes, gone = None, 0
        if request.HasField("events"):
            passes = wanted(request.events)
            gone = 0 if start else missed(self._machine.list("Event"), request.events)
        with self._streams.opened(call.caller):
            async for answer in self._hub.watch(request.kinds, request.group, start, passes, request.labels):
                answer.missed_events, gone = gone, 0
                yield answer

    def _find(self, ref: Ref) -> pb.Object:
        if ref.kind not in KINDS:
            raise Invalid((), f"kind {ref.kind[:40]!r} is unknown: use one of {', '.join(KINDS)}")
        obj = self._machine.get(ref)
        if obj is None:
            where = f" in group {ref.group!r}" if ref.group else ""
            raise NotFound(f"{ref.kind} {ref.name!r} does not exist{where}")
        return obj

    # ------------------------------------------------------------ apply and delete
    async def apply(self, request: api_pb2.ApplyRequest, call: Call) -> api_pb2.ApplyResponse:
        """Put all objects or none. Raises ``Invalid`` with every fault, ``Conflict`` when an object that named its
        resource version changed."""
        call.caller.must_be_admin("apply objects")
        if len(request.objects) > OBJECTS:
            raise TooLarge(f"{len(request.objects)} objects at once: at most {OBJECTS}")
        if (version := self._done_before(call)) is not None:
            return self._applied_before(request, version)
        for obj in request.objects:
            keep_text(obj, self._machine)
            fill_defaults(obj)
            if obj.HasField("cluster"):
                stored = self._machine.cluster()
                settle_timing(obj.cluster.spec, stored.spec if stored is not None else None)
        if silent := not_heard(request.objects, self._machine, self._figures):
            await self._figures.heard(silent, HEARD)
        if faults := list(settle(request.objects, self._machine, self._figures)):
            raise Invalid(faults)
        response, mutations = self._plan_apply(request)
        if request.dry_run or not mutations:
            response.resource_version = self._machine.revision
        else:
            noted = await events_of(mutations, self._machine, call.caller.actor, self._writer.name)
            response.resource_version = await self._writer.write(call, [*mutations, *noted])
        return response

    def _done_before(self, call: Call) -> int | None:
        """The resource version by which this very request was done when it was sent before: its answer was lost, and
        what others have changed since then stays. Raises what it was refused with."""
        answer = self._machine.answered(call.id)
        if answer is None:
            return None
        call.committed = True
        return told(answer)

    def _applied_before(self, request: api_pb2.ApplyRequest, version: int) -> api_pb2.ApplyResponse:
        response = api_pb2.ApplyResponse(resource_version=version)
        for obj in request.objects:
            ref = ref_of(obj)
            now = self._machine.get(ref)
            created = now is not None and inner(now).metadata.uid.startswith(f"{version:x}-")
            response.results.add(key=ref.key(), action="created" if created else "configured")
        return response

    def _plan_apply(self, request: api_pb2.ApplyRequest) -> tuple[api_pb2.ApplyResponse, Sequence[store_pb2.Mutation]]:
        pruned = self._pruned(request) if request.prune else []
        faults = check_objects(request.objects, self._machine, removed=frozenset(pruned))
        faults = faults or list(check_voters(request.objects, self._machine, self._policy))
        faults = faults or list(check_etcd(request.objects if self._in_etcd else ()))
        faults = faults or list(taken(request.objects, self._machine, self._figures))
        faults = faults or [
            Fault(ref_of(obj), "kind", level.refusal(what, needed))
            for obj in request.objects
            for what, needed in (_needs(obj),)
            if needed > self._machine.level
        ]
        waiting = {} if faults or request.dry_run else held(request.objects, self._machine, pruned)
        if waiting and not request.in_steps:
            faults = [
                Fault(ref, "", f"{other} of group {other.group!r} must be gone first: apply this again then")
                for ref, other in waiting.items()
            ]
        if faults:
            raise Invalid(faults)
        objects = first_step(request.objects, waiting, self._machine) if waiting else request.objects
        response, mutations, conditions = api_pb2.ApplyResponse(), [], []
        for obj in objects:
            ref = ref_of(obj)
            action, mutation = self._plan_put(ref, obj)
            response.results.add(key=ref.key(), action=action)
            if action != "unchanged":
                mutations.append(mutation)
            elif mutation.expect_version:  # changes nothing, but must still hold when the others are committed
                conditions.append(mutation)
        if mutations:
            mutations += conditions
        mutations.sort(key=lambda one: not one.put_spec.HasField("group"))  # before what goes into them
        # Who has the group sees to both at once, so nobody need confirm that the old one is gone.
        succeeded = replaced(objects, self._machine, pruned)
        mutations[:0] = [store_pb2.Mutation(delete=ref.key(), purge=True) for ref in succeeded]
        mutations += [store_pb2.Mutation(delete=ref.key()) for ref in pruned if ref not in succeeded]
        for ref in pruned:
            response.results.add(key=ref.key(), action="pruned")
        stored = {ref_of(obj) for obj in objects}
        for ref in (ref_of(obj) for obj in request.objects):
            if ref not in stored:
                other = waiting.get(ref)
                response.results.add(key=ref.key(), action="waiting", waits_for=other.key() if other else None)
        return response, mutations

    def _plan_put(self, ref: Ref, obj: pb.Object) -> tuple[str, store_pb2.Mutation]:
        """What happens to one object. Only a version that the client names makes the write conditional: what must hold
        between two that race, the state machine checks anyway."""
        old = self._machine.get(ref)
        asked = inner(obj).metadata.resource_version
        if old is None:
            if asked:
                raise Conflict(f"{ref}: was deleted since version {asked}: take resourceVersion out to create it")
            return "created", store_pb2.Mutation(put_spec=obj)
        before = inner(old)
        if asked and asked != before.metadata.resource_version:
            raise Conflict(
                f"{ref}: changed since version {asked} (now {before.metadata.resource_version}): read it again,"
                " or take resourceVersion out"
            )
        if before.metadata.HasField("deleting"):
            raise Conflict(f"{ref}: is being deleted: wait until it is gone")
        action = "unchanged" if same_intent(old, obj) else "configured"
        return action, store_pb2.Mutation(put_spec=obj, expect_version=asked)

    def _pruned(self, request: api_pb2.ApplyRequest) -> Sequence[Ref]:
        """Resources of the groups that the input names as ``Group``, which the input does not name."""
        named = {ref_of(obj) for obj in request.objects if obj.WhichOneof("kind")}
        return sorted(
            member
            for ref in named
            if ref.kind == "Group"
            for member, obj in self._machine.members_of(ref.name).items()
            if member not in named and not inner(obj).metadata.HasField("deleting")
        )

    async def delete(self, request: api_pb2.DeleteRequest, call: Call) -> api_pb2.DeleteResponse:
        """Ask for deletion; the object goes when no node can have it any more."""
        call.caller.must_be_admin("delete objects")
        if (version := self._done_before(call)) is not None:
            return api_pb2.DeleteResponse(resource_version=version)
        ref = Ref.of_key(request.key)
        old = self._find(ref)
        if not KINDS[ref.kind].applied or ref.kind == "Cluster":
            raise Invalid((), f"{ref}: {KINDS[ref.kind].plural} cannot be deleted")
        if inner(old).metadata.HasField("deleting"):
            return api_pb2.DeleteResponse(resource_version=self._machine.revision)
        faults = check_deletion(ref, self._machine)
        if faults:
            raise Invalid(faults)
        mutation = store_pb2.Mutation(delete=ref.key(), expect_version=request.resource_version)
        noted = await events_of([mutation], self._machine, call.caller.actor, self._writer.name)
        return api_pb2.DeleteResponse(resource_version=await self._writer.write(call, [mutation, *noted]))

    # ------------------------------------------------------------ report
    async def report(self, request: api_pb2.ReportRequest, call: Call) -> api_pb2.ReportResponse:
        """Record what a node sees. Stale items are refused one by one; the rest is stored."""
        call.caller.must_speak_for(request.node, "report")
        if request.HasField("figures") and self._machine.node(request.node) is not None:
            self._figures.put(request.node, request.figures)
        receipt = self._receipt(request, call)

        async def write(part: int) -> api_pb2.ReportResponse:
            refused, mutations = plan_report(request, call.caller, self._machine, receipt)
            if not mutations:
                return api_pb2.ReportResponse(resource_version=self._machine.revision, refused=refused)
            version = await self._writer.write(call, mutations, part=part)
            return api_pb2.ReportResponse(resource_version=version, refused=refused)

        answer = await _anew(write, Conflict, NotFound)
        answer.pause = self._machine.count("Node") // RATE
        return answer

    async def change_copies(self, request: api_pb2.ChangeCopiesRequest, call: Call) -> pb.Copies:
        """Change which copies of a database may take over, unless the group has moved on meanwhile."""
        call.caller.must_speak_for(request.node, "change copies")
        if self._done_before(call) is not None and (group := self._machine.group(request.group)) is not None:
            return group.status.copies[request.name]

        async def write(part: int) -> pb.Copies:
            mutation, record = change_copies(request, self._machine)
            await self._writer.write(call, [mutation], part=part)
            return record

        return await _anew(write, Conflict)

    async def change_copy_set(self, request: api_pb2.ChangeCopySetRequest, call: Call) -> api_pb2.ChangeCopySetResponse:
        """Change which copies of a group's directories have everything, unless that was changed meanwhile."""
        call.caller.must_speak_for(request.node, "change copies")
        if self._done_before(call) is not None and (group := self._machine.group(request.group)) is not None:
            return api_pb2.ChangeCopySetResponse(copies=group.status.directories)

        async def write(part: int) -> api_pb2.ChangeCopySetResponse:
            mutation, answer = change_copyset(request, self._machine, self._policy)
            if mutation is not None:
                await self._writer.write(call, [mutation], part=part)
            return answer

        return await _anew(write, Conflict)

    async def save_file(self, request: api_pb2.SaveFileRequest, call: Call) -> api_pb2.SaveFileResponse:
        """The text of a ConfigFile, edited on the node that runs its group."""
        call.caller.must_speak_for(request.node, "save files")
        if (version := self._done_before(call)) is not None:
            return api_pb2.SaveFileResponse(resource_version=version)

        async def write(part: int) -> api_pb2.SaveFileResponse:
            new = edited(request, self._machine)
            if faults := check_objects([new], self._machine):
                raise Invalid(faults)
            mutations = [store_pb2.Mutation(put_spec=new, expect_version=inner(new).metadata.resource_version)]
            noted = await events_of(mutations, self._machine, call.caller.actor, self._writer.name)
            written = await self._writer.write(call, [*mutations, *noted], part=part)
            return api_pb2.SaveFileResponse(resource_version=written)

        return await _anew(write, Conflict)

    def _receipt(self, request: api_pb2.ReportRequest, call: Call) -> Receipt:
        delay = 0.0
        known = self._machine.node(request.node) is not None
        if known and request.session and call.time_left is not None:
            spent = min(seconds(request.patience), OLDEST) - call.time_left
            delay = self._delays.of(request.node, request.session[:64], seconds(request.sent), spent)
        return Receipt(self._writer.name, delay)


async def _anew(write: Callable[[int], Awaitable[_Answer]], *changed: type[HasysError]) -> _Answer:
    """What ``write`` answers, which gets the number of its attempt and reads the state anew each time."""
    for attempt in range(REREADS - 1):
        with suppress(*changed):
            return await write(attempt)
    return await write(REREADS - 1)


def _needs(obj: pb.Object) -> tuple[str, int]:
    """What of it is new, and from which level on it may be stored."""
    kind = ref_of(obj).kind
    match kind:
        case "Monitor" if obj.monitor.spec.HasField("copy") or obj.monitor.spec.action == mpb.MonitorSpec.Prefer:
            return "this monitor", level.PREFERENCES
        case "ConfigFile" if obj.config_file.spec.HasField("check"):
            return "the check of a file", level.CHECKED
        case "VirtualIP" if obj.virtual_ip.spec.nodes:
            return "an address of some nodes", level.HISTORIES
        case "Group" if obj.group.spec.HasField("drill"):
            return "a schedule of drills", level.DRILLS
        case "Group" if obj.group.spec.mode == pb.GroupSpec.Farm:
            return "mode Farm", level.FARMS
        case "Group" if any(node.HasField("takeover") for node in obj.group.spec.nodes):
            return "takeover of a group's node", level.SITES
        case "Group" if obj.group.spec.needs:
            return "a group that needs others", level.FARMS
    return f"kind {kind}", level.of_kind(kind)
