"""Check a message by its code and arguments, so that a test does not depend on its wording.

The functions take the wording of a code from the catalog. They therefore work on any text, including the output of a
command and a field of a protobuf message. An unknown code or argument is an error, even in a negative assertion.
"""

import re
from string import Formatter

from hasys.model.coded_messages import msg
from hasys.util.i18n import PLACEHOLDER, korean_catalog


def english(code: str, /, **arguments: object) -> str:
    """Return the whole message. Pass each argument as the message shows it, including any quotes and rounding."""
    return msg(code, PLACEHOLDER.sub(r"{\1}", _template(code, arguments)), **arguments)


def pattern(code: str, /, **arguments: object) -> str:
    """Return a regular expression for the message, as for ``pytest.raises(match=...)``.

    An argument that is omitted matches anything. An argument may be a compiled regular expression. Any white space
    matches a space, because the CLI wraps its output.
    """
    parts = []
    for literal, name, _, _ in Formatter().parse(_template(code, arguments)):
        parts.append(_escape(literal))
        if name:
            value = arguments.get(name, re.compile(r"[\s\S]*?"))
            parts.append(f"(?:{value.pattern})" if isinstance(value, re.Pattern) else _escape(str(value)))
    return "".join(parts)


def has_message(text: str, code: str, /, **arguments: object) -> bool:
    """Return whether the text contains the message. The arguments are as for :func:`pattern`."""
    return re.search(pattern(code, **arguments), text) is not None


def is_message(text: str, code: str, /, **arguments: object) -> bool:
    """Return whether the whole text is the message. The arguments are as for :func:`pattern`."""
    return re.fullmatch(pattern(code, **arguments), text) is not None


def starts_with_message(text: str, code: str, /, **arguments: object) -> bool:
    """Return whether the text begins with the message. The arguments are as for :func:`pattern`."""
    return re.match(pattern(code, **arguments), text) is not None


def ends_with_message(text: str, code: str, /, **arguments: object) -> bool:
    """Return whether the text ends with the message. The arguments are as for :func:`pattern`."""
    return re.search(pattern(code, **arguments) + r"\Z", text) is not None


def _template(code: str, arguments: dict[str, object]) -> str:
    templates = korean_catalog().templates
    if code not in templates:
        raise LookupError(f"no message has the code {code!r}: run 'make korean' if it is new")
    if unknown := arguments.keys() - set(PLACEHOLDER.findall(templates[code])):
        raise LookupError(f"the message {code!r} has no argument {sorted(unknown)}: {templates[code]!r}")
    return templates[code]


def _escape(text: str) -> str:
    return r"\s+".join(map(re.escape, re.split(" +", text)))
