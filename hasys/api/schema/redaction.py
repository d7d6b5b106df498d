"""Remove names, free text and command lines from texts and events."""

import re
from collections.abc import Set as AbstractSet

from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.visible_fields import PUBLIC_MESSAGES
from hasys.model import event_catalog
from hasys.model.coded_messages import NODE_TEXT, CodedText, concat, msg
from hasys.v1 import objects_pb2 as pb

HIDDEN = "(hidden)"
OPERATION_REASONS = ("OperationSucceeded", "OperationFailed")
_RUN_PREFIX = "run-"
"""The start of the name of every Run operation. The event that ends an operation starts with that name."""
_NAME = re.compile(r"(?<![\w-])[a-z0-9](?:[a-z0-9-]*[a-z0-9])?(?![\w-])", re.ASCII | re.IGNORECASE)
"""ASCII word boundaries also find a name to which a Korean particle is attached."""
_SEPARATORS = " :;,"


def keep_public(text: str) -> str:
    """Hide every part of a text that ``PUBLIC_MESSAGES`` does not list."""
    if not isinstance(text, CodedText):
        content = text.strip(_SEPARATORS)
        return text.replace(content, HIDDEN, 1) if content else text
    if not text.code:
        return concat(*(keep_public(part) for _, part in text.pieces))
    if text.code not in PUBLIC_MESSAGES:
        return HIDDEN
    public = ("", *PUBLIC_MESSAGES[text.code].split())
    return CodedText(
        text.code,
        ((name, part if name in public or name.startswith("en_") else keep_public(part)) for name, part in text.pieces),
    )


def hide_node_texts(text: str) -> str:
    """Hide the free text about a node that a message quotes."""
    if not isinstance(text, CodedText):
        return text
    if text.code == NODE_TEXT:
        return HIDDEN
    return CodedText(text.code, ((name, hide_node_texts(part)) for name, part in text.pieces))


def replace_names(text: str, names: AbstractSet[str], *, is_own_output: bool = False) -> str:
    """Return the text with each of the names replaced.

    Free text with such a name is hidden entirely, because it can also hold that group's paths and addresses, unless a
    program of the visible group wrote it. So is an argument such as ``other_path``. A coded message stays translatable.
    Its template is not changed, because a resource can be named like any word.
    """
    if names.isdisjoint(_NAME.findall(text.lower())):
        return text
    if isinstance(text, CodedText):
        pieces = (
            (name, replace_names(part, names, is_own_output=name == "output") if name or not text.code else part)
            for name, part in text.pieces
        )
        return CodedText(text.code, ((name, HIDDEN if name.startswith("other_") else part) for name, part in pieces))
    if " " in text.strip(_SEPARATORS) and not is_own_output:
        return keep_public(text)
    return _NAME.sub(lambda match: HIDDEN if match[0].lower() in names else match[0], text)


def hide_command(event: pb.Event) -> None:
    """If the event ends a Run operation, remove the command line and its result, in place."""
    if event.reason not in OPERATION_REASONS or not event.message.startswith(_RUN_PREFIX):
        return
    if event.reason == "OperationSucceeded":
        cause = msg("visibility.command_succeeded", t"a command succeeded on {event.node}")
    else:
        cause = msg(
            "visibility.command_failed",
            t"a command failed on {event.node}; an administrator can see it with 'hasys events --all'",
        )
    operation = event.message.partition(":")[0]
    set_prose(event, message=event_catalog.format_message(event.reason, operation=operation, cause=cause), cause=cause)


def keep_public_parts(event: pb.Event) -> None:
    """Reduce the texts of an event to what ``PUBLIC_MESSAGES`` lists, in place."""
    message, cause = (keep_public(get_prose(event, name)) for name in ("message", "cause"))
    if event.reason == "InterfaceLost":  # Only its cause says what happened.
        message, cause = HIDDEN, msg("visibility.interface_failed", "a network interface has failed")
    if message == HIDDEN:  # An older version stored no codes.
        try:
            message = event_catalog.format_message(
                event.reason, group=event.regarding.name, node=event.node, product=HIDDEN, cause=cause or HIDDEN
            )
        except KeyError:  # The reason is not in the catalog, or its message has other arguments.
            message = f"{event.reason}: {HIDDEN}"
    set_prose(event, message=message, cause=cause)
