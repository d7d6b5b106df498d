"""Remove names and command lines from texts and events."""

from __future__ import annotations

import re
from collections.abc import Set as AbstractSet

from hasys.api.schema.prose_fields import set_prose
from hasys.model import event_catalog
from hasys.model.coded_messages import CodedText, msg
from hasys.v1 import objects_pb2 as pb

HIDDEN = "(hidden)"
OPERATION_REASONS = ("OperationSucceeded", "OperationFailed")
_RUN_PREFIX = "run-"
"""The start of the name of every Run operation. The event that ends an operation starts with that name."""
_NAME = re.compile(r"(?<![\w-])[a-z0-9](?:[a-z0-9-]*[a-z0-9])?(?![\w-])", re.ASCII | re.IGNORECASE)
"""ASCII word boundaries also find a name to which a Korean particle is attached."""


def replace_names(text: str, names: AbstractSet[str]) -> str:
    """Return the text with each of the names replaced.

    A coded message stays translatable. Its template is not changed, because a resource can be named like any word.
    """
    if names.isdisjoint(_NAME.findall(text.lower())):
        return text
    if isinstance(text, CodedText):
        pieces = ((name, replace_names(part, names) if name or not text.code else part) for name, part in text.pieces)
        return CodedText(text.code, pieces)
    return _NAME.sub(lambda match: HIDDEN if match[0].lower() in names else match[0], text)


def hide_command(event: pb.Event) -> None:
    """If the event ends a Run operation, remove the command line and its result, in place."""
    if event.reason not in OPERATION_REASONS or not event.message.startswith(_RUN_PREFIX):
        return
    if event.reason == "OperationSucceeded":
        cause = msg("visibility.command_succeeded", "a command succeeded on {node}", node=event.node)
    else:
        cause = msg(
            "visibility.command_failed",
            "a command failed on {node}; an administrator can see it with 'hasys events --all'",
            node=event.node,
        )
    operation = event.message.partition(":")[0]
    set_prose(event, message=event_catalog.format_message(event.reason, operation=operation, cause=cause), cause=cause)


def hide_cause(event: pb.Event) -> None:
    """Reduce an event to what happened, in place."""
    try:
        message = event_catalog.format_message(
            event.reason, group=event.regarding.name, node=event.node, product=HIDDEN, cause=HIDDEN
        )
    except KeyError:  # The reason is not in the catalog, or its message has other arguments.
        message = f"{event.reason}: {HIDDEN}"
    set_prose(event, message=message, cause=HIDDEN)
