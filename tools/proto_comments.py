"""Extract the comments from the protobuf schema: the one above each message and the one after each field."""

import re
from pathlib import Path
from typing import NamedTuple

PROTO_DIR = Path(__file__).resolve().parent.parent / "proto" / "hasys" / "v1"
_MESSAGE_PATTERN = re.compile(r"((?:^//[^\n]*\n)*)^message (\w+) \{(.*?)^\}", re.M | re.S)
_FIELD_PATTERN = re.compile(r"^  (?:[\w.]+ )?(?:map<[^>]+>|[\w.]+) (\w+) = \d+(?: \[.*?\])?;[ ]*(?://[ ]*(.*))?$", re.M)


class MessageComments(NamedTuple):
    """The comment of one message, and the comments of its fields by field name."""

    text: str
    fields: dict[str, str]


def read_comments() -> dict[str, MessageComments]:
    """Return the comments by message name. Fields without a comment are omitted."""
    comments = {}
    for path in sorted(PROTO_DIR.glob("*.proto")):
        for header, name, body in _MESSAGE_PATTERN.findall(path.read_text("utf-8")):
            lines = [line.removeprefix("//").strip() for line in header.splitlines()]
            text = " ".join(line for line in lines if not line.startswith("---"))
            comments[name] = MessageComments(
                text, {field: comment for field, comment in _FIELD_PATTERN.findall(body) if comment}
            )
    return comments
