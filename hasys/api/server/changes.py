"""Who changed which setting: with each apply and delete goes an event for every object that it changes."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from typing import Any

from hasys.api.schema.convert import stamp
from hasys.api.schema.kinds import Ref, inner, ref_of, same_labels
from hasys.api.schema.render import manifest_of
from hasys.model import events
from hasys.model.lines import one_line
from hasys.store.machine import Machine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

TOLD = 50
"""Most objects of one request with an event of their own: the newest 5,000 stay, and each costs a millisecond."""
SLICE, SLICE_TOLD = 50, 5
"""Objects that are compared at a stretch, and that get their event."""
KEPT = 4 * 1024
"""Bytes of an event from which on it does without the manifest."""
VALUE, DIFFERENCE = 80, 800
"""Most characters of a value, and of a whole difference."""
_Change = tuple[Ref, pb.Object | None, pb.Object | None]
"""An object as it was and as it will be."""
_HIDDEN = ".env."
"""Where passwords stand at times; an event may be mailed."""
_NONE = object()
"""No value at all."""
_COMPACT = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":"))


async def events_of(
    mutations: Sequence[store_pb2.Mutation], machine: Machine, actor: str, clock: str
) -> list[store_pb2.Mutation]:
    """What records these changes. Gives way to others often: the same process sends heartbeats."""
    changes: list[_Change] = []
    found: list[pb.Event] = []
    for number, mutation in enumerate(mutations, 1):
        changes += _changes(mutation, machine)
        if number % SLICE == 0:
            await asyncio.sleep(0)
    for number, (ref, old, new) in enumerate(changes[:TOLD], 1):
        found.append(_event(ref, old, new, actor))
        if number % SLICE_TOLD == 0:
            await asyncio.sleep(0)
    if len(changes) > TOLD:
        found.append(_of("MoreChanged", actor, count=len(changes) - TOLD))
    for event in found:
        event.clock = clock
    return [store_pb2.Mutation(record=event) for event in found]


def _changes(mutation: store_pb2.Mutation, machine: Machine) -> Iterator[_Change]:
    """Each object that the mutation changes, as it was and as it will be; a group takes its members along."""
    if mutation.HasField("put_spec"):
        ref, new = ref_of(mutation.put_spec), mutation.put_spec
        old = machine.get(ref)
        if old is None or not same_intent(old, new):
            yield ref, old, new
    elif mutation.HasField("delete"):
        ref = Ref.of_key(mutation.delete)
        if (old := machine.get(ref)) is not None:
            yield ref, old, None
        if ref.kind == "Group":
            yield from ((member, obj, None) for member, obj in sorted(machine.members_of(ref.name).items()))


def same_intent(old: pb.Object, new: pb.Object) -> bool:
    """Nothing that users write differs: spec and labels."""
    before, after = inner(old), inner(new)
    if isinstance(before, pb.Event) or isinstance(after, pb.Event):
        return False
    return before.spec == after.spec and same_labels(before, after)


def _event(ref: Ref, old: pb.Object | None, new: pb.Object | None, actor: str) -> pb.Event:
    before = manifest_of(old) if old is not None else {}
    if new is None:
        event = _of("ObjectDeleted", actor, object=ref)
    elif old is None:
        event = _of("ObjectCreated", actor, object=ref)
    else:
        cause = difference(before, manifest_of(new))
        event = _of("ObjectChanged", actor, object=ref, cause=cause)
        event.cause = cause
    regarding = event.regarding
    regarding.kind, regarding.group, regarding.name = ref
    event.before = _COMPACT.encode(before) if before else ""
    if event.ByteSize() > KEPT:
        event.ClearField("before")
    return event


def _of(reason: str, actor: str, **parts: object) -> pb.Event:
    message = events.text(reason, actor=actor, **parts)
    return pb.Event(type=events.reason(reason).grade.value, reason=reason, message=message, actor=actor, time=stamp())


def difference(before: dict[str, Any], after: dict[str, Any]) -> str:
    """``spec.failover.mode: Auto -> Manual; spec.nodes[1].priority: 50 -> 60``"""
    parts = []
    for field, old, new in _differing(before, after, ""):
        parts.append(f"{field} changed" if _HIDDEN in field else f"{field}: {_shown(old)} -> {_shown(new)}")
    whole = "; ".join(parts)
    return whole if len(whole) <= DIFFERENCE else f"{whole[:DIFFERENCE]}..."


def _differing(old: Any, new: Any, path: str) -> Iterator[tuple[str, Any, Any]]:
    """Path and both values, :data:`_NONE` where there is none."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key in dict.fromkeys((*old, *new)):
            before, after = old.get(key, _NONE), new.get(key, _NONE)
            if before != after:
                yield from _differing(before, after, f"{path}.{key}" if path else key)
        return
    if not isinstance(old, dict | list) and not isinstance(new, dict | list):
        yield path, old, new
        return
    was, will = dict(leaves(old, path)), dict(leaves(new, path))
    for field in dict.fromkeys((*was, *will)):
        if was.get(field) != will.get(field):
            yield field, was.get(field, _NONE), will.get(field, _NONE)


def leaves(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Every value that is none of a list of values or a mapping, by its path in the manifest."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from leaves(item, f"{path}.{key}" if path else key)
    elif isinstance(value, list) and any(isinstance(item, dict) for item in value):
        for number, item in enumerate(value):
            yield from leaves(item, f"{path}[{number}]")
    elif value is not _NONE:
        yield path, value


def _shown(value: Any) -> str:
    if value is _NONE:
        return "none"
    text = one_line(value if isinstance(value, str) else json.dumps(value, ensure_ascii=False))
    return text if len(text) <= VALUE else f"{text[:VALUE]}..."
