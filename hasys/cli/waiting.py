"""``--wait``: until what was applied runs, or what was deleted is gone. The watch says when to look; nothing polls."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from hasys.api.schema.farms import same
from hasys.api.schema.kinds import MEMBER_KINDS, Ref, ref_of, resource
from hasys.cli.session import Cluster, within
from hasys.model.errors import Refused, TimedOut, Unavailable, Unknown
from hasys.model.farms import seat
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_WATCHED = ("Group", *MEMBER_KINDS)

Known = dict[Ref, pb.Object]
Verdict = Callable[[Known], list[str]]
"""What is still missing, one line each; empty: done. Raises ``Refused`` when it cannot come true."""


async def until_running(cluster: Cluster, applied: Iterable[Ref], timeout: float) -> list[str]:
    """Wait until every group and resource of ``applied`` runs as its present spec says, on whichever node. Returns a
    line for each node on which a group has failed."""
    wanted = tuple(applied)
    groups = dict.fromkeys(Ref("Group", "", ref.group) for ref in wanted if ref.group)

    def verdict(known: Known) -> list[str]:
        lines = [line for ref in wanted for line in missing(ref, known)]
        reasons = [line for ref in groups if lines and ref not in wanted for line in missing(ref, known)]
        telling = [line for line in (*reasons, *lines) if not line.endswith(_WAITS)]
        return telling or lines

    known = await _until(cluster, verdict, timeout, "applied; whether it runs")
    return [
        f"{ref} runs on {obj.group.status.assignment.node}: {failure.message}"
        for ref, obj in sorted(known.items())
        if ref in groups or (ref in wanted and ref.kind == "Group")
        for _, failure in sorted(obj.group.status.failures.items())
    ]


async def until_gone(cluster: Cluster, deleted: Iterable[Ref], timeout: float) -> None:
    """Wait until no node can have any of ``deleted``."""
    wanted = tuple(deleted)
    done = "the deletion is stored; whether it is done"
    await _until(cluster, lambda known: [_still_there(ref, known) for ref in wanted if ref in known], timeout, done)


def _still_there(ref: Ref, known: Known) -> str:
    """What a deletion waits for: its node to stop it, and the node that had the group before to be out of it."""
    part, group = resource(known[ref]), known.get(Ref("Group", "", ref.group))
    where = f": {part.status.state or 'Stopped'} on {part.status.node}" if part and part.status.node else ""
    before = group.group.status.assignment.previous_node if group is not None else ""
    if before:
        where += f"{';' if where else ':'} {before} had the group before and may still have it"
    return f"{ref} is being deleted{where}"


_WAITS = " is waiting for its node"
_GIVEN_UP = ("Failed", "Blocked", "Degraded")
"""Phases of a group that goes nowhere else by itself, or not soon."""


def missing(ref: Ref, known: Known) -> list[str]:
    """Why this object does not run yet. Raises ``Refused`` when its group is stopped or gave up on this spec."""
    obj = known.get(ref)
    if obj is None:
        return [f"{ref} is not there"]
    if obj.HasField("group"):
        how = obj.group.status
        if how.assignment.stopped:
            raise Refused(f"applied; {ref.name} is stopped, {how.assignment.cause}: hasys start {ref.name}")
        return [] if how.phase == "Running" else [_said(ref, how.phase, how.reason)]
    part = resource(obj)
    if part is None:
        return []
    farm = known.get(Ref("Group", "", ref.group))
    if farm is not None and farm.group.spec.mode == pb.GroupSpec.Farm and not part.status.node:
        return _on_seats(ref, obj, farm.group, known)
    status = part.status
    if status.observed_generation < part.metadata.generation:
        return [f"{ref}{_WAITS}"]
    if status.degraded:
        raise Refused(f"{ref} is degraded on {status.node}: {status.message}")
    if status.state == "Running":
        return []
    group = known.get(Ref("Group", "", ref.group))
    if status.state == "Failed" and (group is None or group.group.status.phase in _GIVEN_UP):
        failures = group.group.status.failures if group is not None else {}
        before = "".join(f"; before that {failures[node].message}" for node in sorted(failures) if node != status.node)
        raise Refused(f"{ref} failed on {status.node}: {status.message}{before}")
    return [
        _said(ref, f"{status.state} on {status.node}" if status.state == "Failed" else status.state, status.message)
    ]


def _on_seats(ref: Ref, obj: pb.Object, farm: pb.Group, known: Known) -> list[str]:
    """A farm's program runs on its nodes, not at the farm itself: on all that can have it now, at least on one."""
    seats = [seat(farm.metadata.name, node.name) for node in farm.spec.nodes]
    phases = {name: group.group.status.phase for name in seats if (group := known.get(Ref("Group", "", name)))}
    able = [name for name, phase in phases.items() if phase not in ("Blocked", "Stopped")]
    there = [Ref(ref.kind, name, ref.name) for name in able]
    if not there or not all(one in known and same(known[one], obj) for one in there):
        return [f"{ref}{_WAITS}"]
    return [line for one in there for line in missing(one, known)]


def _said(ref: Ref, state: str, why: str) -> str:
    return f"{ref} is {state or 'Stopped'}" + (f": {why}" if why else "")


async def _until(cluster: Cluster, verdict: Verdict, timeout: float, done: str) -> Known:
    """``done`` says what was done before, and what is waited for. Raises ``TimedOut`` also when no server tells: the
    change was made, and no error may say that nothing changed."""
    known: Known = {}
    lines: list[str] = ["the first look"]

    async def follow() -> None:
        nonlocal lines
        synced = False
        try:
            async for answer in cluster.watch(_WATCHED):
                synced |= _learn(answer, known)
                if not synced:
                    continue
                lines = verdict(known)
                if not lines:
                    return
        except (Unavailable, Unknown) as silence:
            raise TimedOut(f"{done} cannot be seen: {silence}") from None

    await within(timeout, follow(), lambda: "still under way: " + "; ".join(lines))
    return known


def _learn(answer: api.WatchResponse, known: Known) -> bool:
    """Bring ``known`` up to date. True when the list is complete."""
    synced = False
    for change in answer.changes:
        if change.type == api.WatchResponse.SYNCED:
            synced = True
        elif change.type == api.WatchResponse.DELETED:
            known.pop(ref_of(change.object), None)
        elif change.object.WhichOneof("kind"):
            known[ref_of(change.object)] = change.object
    return synced
