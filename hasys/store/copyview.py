"""How the copies of a replicated directory are, for people: what each node says of its own, and the writer of all."""

from __future__ import annotations

import math
from collections.abc import Iterator

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema import convert
from hasys.model.rates import show_bytes
from hasys.model.timing import show
from hasys.model.view import View
from hasys.placement.conditions import condition_of
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

MINUTE = 60
STEPS = ((60 * MINUTE, 10 * MINUTE), (10 * MINUTE, MINUTE), (0, 10))
"""From how many seconds on an age is told in steps of how many: who watches hears of each."""
OLD = 10 * MINUTE
"""Seconds after which the last state of a copy at another site is too old for nobody to be told."""
NEW = "it is replicated when the group starts again"


def copies_of(
    group: pb.Group, directory: pb.ReplicatedDirectory, view: View | None, now: Timestamp | None = None
) -> Iterator[api.CopyView]:
    """One for each node of the group."""
    now = now or convert.now()
    record, told = group.status.directories, directory.status.copies
    writer = told.get(record.writer)
    others = writer.directory.others if writer is not None and writer.state == "Writing" else {}
    nodes = sorted(one.name for one in group.spec.nodes)
    if record.members and not told:  # it came to a group that runs
        yield from (api.CopyView(node=node, state="Unknown", why=NEW) for node in nodes)
        return
    for node in nodes:
        own, seen = told.get(node), others.get(node)
        known = view.nodes.get(node) if view is not None else None
        lost = known is not None and view is not None and condition_of(known, view).lost
        modified = own is not None and own.directory.notes.modified
        answer = api.CopyView(node=node)
        if node == record.writer and own is not None and own.state == "Writing" and not lost:
            answer.state = "Writing"
        elif node in record.members and (lost or own is None or not _is_unusable(own, record.members[node])):
            answer.state = "InStep"
        elif seen is not None and seen.far and seen.HasField("until") and not modified:
            answer.state, answer.why = "Following", "its node is lost" if lost else seen.why
            _add_age(answer, seen, now)
        elif lost or own is None:
            answer.state, answer.why = "Behind" if record.members else "Unknown", "its node is lost" if lost else ""
        elif own.state == "Broken" or (modified and not own.directory.notes.joining):
            answer.state, answer.why = "Broken", own.message
        elif not record.members:
            answer.state = "Unknown"
        else:
            answer.state = "Joining" if seen is not None and seen.joining else "Behind"
        if seen is not None and node != record.writer:
            in_order = answer.state in ("InStep", "Following")
            answer.why = answer.why or ("" if in_order else seen.why) or _stranger(writer, own)
            _add_progress(answer, seen, writer.directory.listed if writer is not None else 0)
        yield answer


def _is_unusable(own: pb.CopyStatus, life: str) -> bool:
    """Return whether a member of the in-sync set, which names it with ``life``, reports that it cannot serve."""
    return own.state == "Broken" or (own.directory.notes.modified and own.directory.life != life)


def _stranger(writer: pb.CopyStatus | None, own: pb.CopyStatus | None) -> str:
    """Files travel with the numbers of their owners: who is called otherwise there gets what is not his."""
    if writer is None or own is None:
        return ""
    there = own.directory.owners
    for number, name in sorted(writer.directory.owners.items()):
        if there.get(number, name) != name:
            return f"files of {name} ({number}) belong to {there[number]} there: give {name} the same number"
    return ""


def older_at(group: api.GroupView) -> float:
    """When an age that is told of a copy has to be told anew, in seconds since 1970."""
    dated = (copy for resource in group.resources for copy in resource.copies if copy.HasField("until"))
    return min((copy.until.seconds + copy.age.seconds + _step(copy.age.seconds) for copy in dated), default=math.inf)


def _step(age: int) -> int:
    return next(step for over, step in STEPS if age >= over)


def _add_age(answer: api.CopyView, seen: pb.OtherCopy, now: Timestamp) -> None:
    """Of the last whole state of a copy at another site."""
    age = 0 if seen.current else max(0, now.seconds - seen.until.seconds)
    age -= age % _step(age)
    if not seen.current:
        answer.until.CopyFrom(seen.until)
    answer.age.CopyFrom(convert.duration(age))


def _add_progress(answer: api.CopyView, seen: pb.OtherCopy, listed: int) -> None:
    answer.since.CopyFrom(seen.since)
    if answer.state == "InStep":
        return
    answer.bytes_left, answer.files_left, answer.rate = seen.bytes_left, seen.files_left, seen.rate
    answer.listed = listed
    seconds = seen.seconds_left or (seen.bytes_left / seen.rate if seen.rate else 0)  # an older node does not say it
    if seconds:
        answer.time_left.CopyFrom(convert.duration(round(seconds)))
    if seen.HasField("still_since"):
        answer.still_since.CopyFrom(seen.still_since)


def sentence(copies: list[api.CopyView]) -> str:
    """What is to be known of them in one line; "" when all have everything."""
    told = [one for one in copies if one.why != NEW]  # the directory itself says that
    return "; ".join(f"{one.node} {_how(one)}" for one in told if one.why or not _is_fine(one))


def _is_fine(copy: api.CopyView) -> bool:
    return copy.state in ("Writing", "InStep") or (copy.state == "Following" and copy.age.seconds < OLD)


def _how(copy: api.CopyView) -> str:
    if copy.state == "Joining":
        left = f"is brought up to date: {show_bytes(copy.bytes_left)} left"
        rate = f", {show_bytes(copy.rate)}/s" if copy.rate else ""
        time = f", {max(1, round(copy.time_left.seconds / MINUTE))} min" if copy.time_left.seconds else ""
        cause = "" if copy.why in f"it {left}" else f" ({copy.why})"  # A reason that repeats the sentence adds nothing.
        return left + rate + time + cause
    if copy.state == "Broken":
        return f"has no copy to use: {copy.why}"
    if copy.state == "Unknown":
        return "has not said yet what is there"
    if copy.state == "Following":
        return f"is {show(copy.age.seconds)} behind" + (f": {copy.why}" if copy.why else "")
    if copy.state == "InStep":
        return f"has everything, but {copy.why}"
    return "is left behind" + (f": {copy.why}" if copy.why else "")
