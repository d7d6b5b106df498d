"""Replace the variables in a shell command whose values are known."""

import re
from collections.abc import Callable

MAX_PATH_CHARS = 4096
"""Linux opens no longer path."""
_REFERENCE = re.compile(r"\$\{(\w+)(?::?\?[^${}\n]*)?\}|\$(\w+)")
"""``${NAME:?message}`` only adds a check that the variable is set."""


def substitute(text: str, look_up: Callable[[str], str | None]) -> str:
    """Replace each variable once, as a shell does.

    Many references to a long value would take quadratic memory, so the values may only add twice the length of the text
    and one path. Further references stay.
    """
    room = 2 * len(text) + MAX_PATH_CHARS

    def replace(reference: re.Match[str]) -> str:
        nonlocal room
        if room < 0 or (value := look_up(reference[1] or reference[2])) is None:
            return reference[0]
        room -= len(value)
        return value if room >= 0 else reference[0]

    return _REFERENCE.sub(replace, text)
