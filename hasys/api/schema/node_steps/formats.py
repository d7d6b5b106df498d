"""The formats of the arguments and the reply of a step. Other versions read them, so a step never changes them."""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from hasys.util import dataclass_json


class ArgumentFormat(NamedTuple):
    """Converts between the arguments of a step and the last words of its command."""

    write: Callable[[Mapping[str, Any]], Iterable[str]]
    read: Callable[[Mapping[str, Any], Sequence[str]], Mapping[str, Any]]
    """Takes the type of each parameter and the words. Raises one of :data:`FORMAT_ERRORS`."""


class ReplyFormat(NamedTuple):
    """Converts between a reply and its text."""

    write: Callable[[Any], str]
    read: Callable[[Any, str], Any]
    """Takes the type of the reply and the text. Raises one of :data:`FORMAT_ERRORS`."""


FORMAT_ERRORS = (dataclass_json.DecodeError, ValueError, TypeError, LookupError, RecursionError)

JSON = ReplyFormat(
    lambda value: dataclass_json.encode(value).decode(), lambda hint, text: dataclass_json.decode(hint, text.encode())
)
TEXT = ReplyFormat(str, lambda _, text: text)


def json_member(key: str) -> ReplyFormat:
    """Return the format of a reply that is the member ``key`` of a JSON object."""
    return ReplyFormat(
        lambda value: JSON.write({key: value}), lambda hint, text: JSON.read(hint, json.dumps(json.loads(text)[key]))
    )


def _read_object(hints: Mapping[str, Any], words: Sequence[str]) -> Mapping[str, Any]:
    (text,) = words
    return {name: JSON.read(hints[name], json.dumps(value)) for name, value in dict(json.loads(text)).items()}


JSON_OBJECT = ArgumentFormat(lambda arguments: [JSON.write(arguments)], _read_object)
"""One JSON object with a member for each parameter. A node refuses a member that it does not know."""
JSON_VALUE = ArgumentFormat(
    lambda arguments: [JSON.write(next(iter(arguments.values()), None))],
    lambda hints, words: {name: JSON.read(hint, "".join(words)) for name, hint in hints.items()},
)
"""The only argument as JSON, or ``null`` if there is none."""


def plain_words(write: Callable[..., Iterable[str]], read: Callable[..., Iterable[Any]]) -> ArgumentFormat:
    """Return a format in which ``write`` takes the arguments and returns the words, and ``read`` does the reverse."""

    def read_exactly(hints: Mapping[str, Any], words: Sequence[str]) -> Mapping[str, Any]:
        arguments = dict(zip(hints, read(*words), strict=True))
        if list(write(*arguments.values())) != list(words):  # An option of a later version must not be ignored.
            raise ValueError(words)
        return arguments

    return ArgumentFormat(lambda arguments: write(*arguments.values()), read_exactly)


WORDS = plain_words(lambda *arguments: arguments, lambda *words: words)
"""One word for each argument."""
