"""What all ways share: patience, TLS, and how an answer is told."""

from __future__ import annotations

import ssl

from hasys.model.errors import HasysError
from hasys.model.lines import one_line

TIMEOUT_SECONDS = 20.0
"""Seconds for each step of a conversation."""
_MAX_RESPONSE_LENGTH = 300
"""Characters of an answer that are kept."""


class SendError(HasysError):
    """The message did not arrive; the text is what the other side said."""


class PartialSendError(SendError):
    """The server deferred some recipients of a mail. The next attempt must go only to those."""

    def __init__(self, response: str, finished_recipients: frozenset[str]) -> None:
        super().__init__(response)
        self.finished_recipients = finished_recipients
        """The addresses that the server accepted or rejected permanently."""


def format_response(text: bytes | str) -> str:
    """An answer, as people can read it."""
    decoded = text.decode("utf-8", "replace") if isinstance(text, bytes) else text
    return one_line(" ".join(decoded.split()))[:_MAX_RESPONSE_LENGTH]


def create_tls_context(ca_pem: str) -> ssl.SSLContext:
    """Certificates are always checked: by those that the machine trusts, or by this authority. Raises ``SendError``."""
    try:
        return ssl.create_default_context(cadata=ca_pem or None)
    except ssl.SSLError as error:
        raise SendError(f"authority: that is no certificate in PEM form: {error.reason}") from None
