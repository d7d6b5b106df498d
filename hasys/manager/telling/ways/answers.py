"""What all ways share: patience, TLS, and how an answer is told."""

from __future__ import annotations

import ssl

from hasys.model.errors import HasysError
from hasys.model.lines import one_line

PATIENCE = 20.0
"""Seconds for each step of a conversation."""
_ANSWER = 300
"""Characters of an answer that are kept."""


class NotSent(HasysError):
    """The message did not arrive; the text is what the other side said."""


class PartlySent(NotSent):
    """The server deferred some recipients of a mail. The next attempt must go only to those."""

    def __init__(self, answer: str, finished: frozenset[str]) -> None:
        super().__init__(answer)
        self.finished = finished
        """The addresses that the server accepted or rejected permanently."""


def said(text: bytes | str) -> str:
    """An answer, as people can read it."""
    known = text.decode("utf-8", "replace") if isinstance(text, bytes) else text
    return one_line(" ".join(known.split()))[:_ANSWER]


def tls(authority: str) -> ssl.SSLContext:
    """Certificates are always checked: by those that the machine trusts, or by this authority. Raises ``NotSent``."""
    try:
        return ssl.create_default_context(cadata=authority or None)
    except ssl.SSLError as error:
        raise NotSent(f"authority: that is no certificate in PEM form: {error.reason}") from None
