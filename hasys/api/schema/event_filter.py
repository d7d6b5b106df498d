"""Filter events. Servers apply the filter, and clients apply it again because an older leader ignores it."""

import re
from collections.abc import Callable
from typing import NamedTuple

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import group_of
from hasys.api.schema.protobuf_time_conversion import nanoseconds
from hasys.model.coded_messages import msg
from hasys.model.terms import api_reason, standard_term
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

EVENT_TYPES = ("Normal", "Warning", "Critical")
_CURSOR = re.compile(r"e([0-9]{1,18})(?:@([0-9]{1,18}))?", re.ASCII)


class EventCursor(NamedTuple):
    """A position in the event history. After a restore from a backup, numbers restart but versions do not."""

    version: int
    """The resource version, or 0 to compare by number alone."""
    number: int

    def is_before_event(self, event: pb.Event) -> bool:
        """Return whether the event is newer than this position. An uncommitted one, which has no name, always is."""
        if not event.metadata.name:
            return True
        number = int(event.metadata.name[1:])
        if not self.version:
            return number > self.number
        return (event.metadata.resource_version, number) > self


def parse_cursor(text: str) -> EventCursor:
    """Parse ``e1234`` or ``e1234@56789``. An empty text is the start of the history. Raise ``Invalid`` otherwise."""
    match = _CURSOR.fullmatch(text or "e0")
    if match is None:
        raise Invalid(
            (),
            msg(
                "event_filter.invalid_cursor",
                "{text!r} is not an event name: expected a name such as e1234",
                text=text[:40],
            ),
        )
    return EventCursor(int(match[2] or 0), int(match[1]))


def compile_filter(event_filter: api.EventFilter) -> Callable[[pb.Object], bool]:
    """Return a predicate for the filter, which accepts every object that is not an event.

    Raise ``Invalid`` if the filter is invalid.
    """
    after, before = parse_cursor(event_filter.after), parse_cursor(event_filter.before)
    for name in event_filter.types:
        if name not in EVENT_TYPES:
            raise Invalid(
                (),
                msg(
                    "event_filter.unknown_type",
                    "unknown event type {name!r}: use one of {names}",
                    name=name[:40],
                    names=", ".join(EVENT_TYPES),
                ),
            )
    since = nanoseconds(event_filter.since) if event_filter.HasField("since") else None
    until = nanoseconds(event_filter.until) if event_filter.HasField("until") else None
    types, reasons = frozenset(event_filter.types), frozenset(map(api_reason, event_filter.reasons))
    nodes, groups, text = frozenset(event_filter.nodes), frozenset(event_filter.groups), event_filter.text.casefold()

    def matches(obj: pb.Object) -> bool:
        if not obj.HasField("event"):
            return True
        event = obj.event
        if event_filter.after and not after.is_before_event(event):
            return False
        if event_filter.before and (before.is_before_event(event) or int(event.metadata.name[1:]) == before.number):
            return False
        if (types and event.type not in types) or (reasons and event.reason not in reasons):
            return False
        if since is not None or until is not None:
            time_ns = nanoseconds(event.time)
            if (since is not None and time_ns < since) or (until is not None and time_ns >= until):
                return False
        if nodes and event.node not in nodes and not (event.regarding.kind == "Node" and event.regarding.name in nodes):
            return False
        if groups and group_of(obj) not in groups:
            return False
        return not text or any(text in value.casefold() for value in _searchable_text(event))

    return matches


def _searchable_text(event: pb.Event) -> tuple[str, ...]:
    return event.message, event.cause, event.reason, standard_term(event.reason), event.actor, event.regarding.name
