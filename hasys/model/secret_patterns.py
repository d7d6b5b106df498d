"""Hide the secrets that a pattern reveals in free text, such as the output of a program."""

from __future__ import annotations

import re

from hasys.model.log_format import escape_unprintable

REDACTED = "(hidden)"
_SECRET_ASSIGNMENT = re.compile(
    r"(?i)(\b(?>\w*?(?:pass|secret|token|api_?key|authorization))\w*[\"']?\s*[=:]\s*(?:bearer |basic )?[\"']?)"
    r"[^\s\"',;&]+"
)
_URL_CREDENTIALS = re.compile(r"(?<=://)[^\s/@:]*:[^\s/@]+(?=@)")
_COLOR = re.compile(r"\x1b\[[0-9;]*m")


def redact_text(text: str) -> str:
    """Do this before cutting the text, after which a pattern may not match."""
    return _URL_CREDENTIALS.sub(REDACTED, _SECRET_ASSIGNMENT.sub(rf"\1{REDACTED}", text))


def redact_log(text: str) -> str:
    """Return the lines of a log as plain text without secrets. A color could separate a secret from its name."""
    lines = _COLOR.sub("", text).expandtabs().splitlines()
    return "".join(f"{escape_unprintable(redact_text(line))}\n" for line in lines)
