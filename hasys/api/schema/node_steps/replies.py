"""Write and read the reply of a step.

A node answers in ``RunResult.reply`` if the client asks for that. Otherwise the reply is part of the command's output,
of which only the end is stored.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain
from types import NoneType
from typing import Any, cast

from hasys.api.schema.node_steps.base import NodeStep
from hasys.api.schema.node_steps.formats import FORMAT_ERRORS, JSON
from hasys.model.coded_messages import msg
from hasys.model.errors import CodedRefusal, HasysError, Refused, code_of
from hasys.model.message_codes import Code
from hasys.v1 import objects_pb2 as pb

MAX_REPLY_BYTES = 64 * 1024
"""The size limit of ``RunResult.reply``."""
WHOLE_OUTPUT_BYTES = 4 * 1024 - 4
"""The size above which an output may have been cut. The cut at 4 KiB also removes the rest of a character."""
REPLY_FILE_VARIABLE = "HASYS_REPLY_FILE"
"""Names the file to which the process of a step writes its :class:`Answer`."""


@dataclass(frozen=True, slots=True)
class Answer:
    """The content of ``RunResult.reply``."""

    text: str
    """The reply in the step's format, or the whole output of a program."""
    error: str = ""
    code: str = field(default="", metadata={"omit_empty": True})
    """The :class:`Code` of the error, if it has one."""

    @classmethod
    def of_error(cls, error: Exception) -> Answer:
        return cls("", str(error), code_of(error))

    def encode(self) -> str:
        """Return the answer as JSON. One that is too large becomes an error."""
        encoded = JSON.write(self)
        return encoded if len(encoded) <= MAX_REPLY_BYTES else Answer.of_error(too_large()).encode()


def too_large() -> Refused:
    text = msg(
        "node_call.reply_too_large",
        "the command has run, but its reply is larger than the limit of {size} KiB",
        size=MAX_REPLY_BYTES // 1024,
    )
    return CodedRefusal(text, Code.REPLY_LOST)


def _needs_upgrade() -> Refused:
    return CodedRefusal(
        msg(
            "node_call.reply_needs_upgrade",
            "the command has run, but its reply is larger than 4 KiB; upgrade hasys on every member and on the client",
        ),
        Code.REPLY_LOST,
    )


def shorter_lengths(length: int) -> Iterator[int]:
    """Yield the lengths at which to try an abridged reply, down to 1."""
    while length := length * 3 // 4:
        yield length


def write_reply(step: NodeStep[..., Any], reply: object, *, as_answer: bool) -> str:
    """Return a reply as an encoded :class:`Answer`, or as output. Raises :class:`Refused` if it does not fit."""
    for candidate in chain([reply], step.abridge(reply)):
        text = step.reply.write(candidate)
        if as_answer:
            text = JSON.write(Answer(text))
        if len(text.encode()) < (MAX_REPLY_BYTES if as_answer else WHOLE_OUTPUT_BYTES):
            return text
    raise too_large() if as_answer else _needs_upgrade()


def read_text(result: pb.RunResult) -> str:
    """Return the text of the answer, or else the output. Raises :class:`Refused` if it is an error or not whole."""
    if not result.reply:
        if len(result.output.encode()) > WHOLE_OUTPUT_BYTES:
            raise _needs_upgrade()
        return result.output
    try:
        answer: Answer = JSON.read(Answer, result.reply)
    except HasysError:
        raise _unreadable() from None
    if answer.error:
        raise CodedRefusal(answer.error, answer.code)
    return answer.text


def read_reply[Reply](step: NodeStep[..., Reply], result: pb.RunResult) -> Reply:
    """Return the reply of a step that has succeeded. Raises :class:`Refused` unless there is exactly one."""
    hint = step.hints["return"]
    if hint is NoneType:
        return cast(Reply, None)
    is_cut = not result.reply and len(result.output.encode()) > WHOLE_OUTPUT_BYTES
    # In the output of a process, the warnings of libraries can precede or follow the line with the reply.
    texts = [read_text(result)] if result.reply or step.in_agent else result.output.splitlines()[1 if is_cut else 0 :]
    replies: list[Reply] = []
    for text in texts:
        with suppress(*FORMAT_ERRORS):
            replies.append(step.reply.read(hint, text))
    if len(replies) != 1:
        raise _needs_upgrade() if is_cut else _unreadable()
    return replies[0]


def _unreadable() -> Refused:
    return CodedRefusal(
        msg(
            "node_call.reply_unreadable",
            "the command has run, but its reply is missing or invalid; check that all members and the client have "
            "the same version of hasys",
        ),
        Code.REPLY_LOST,
    )
