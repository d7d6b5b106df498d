"""Definitions that all channels share: the timeout, errors, TLS, and the formatting of server responses."""

import socket
import ssl
from collections.abc import Iterator
from contextlib import contextmanager

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.log_format import escape_to_one_line
from hasys.util.verifying_tls import create_verifying_context

TIMEOUT_SECONDS = 20.0
"""The timeout for each network operation of a delivery."""
CONTENT_STATUSES = (400, 403, 406, 413, 414, 422)
"""The HTTP statuses with which a server, or a web application firewall in front of it, rejects a text or its size."""
_MAX_RESPONSE_LENGTH = 300
"""Server responses are truncated to this many characters."""


class SendError(HasysError):
    """A message was not delivered. The text is the server's response or the network error."""


class ContentRejected(SendError):
    """The server may have rejected what the message contains, so that no retry of the same message could succeed."""


class PartialSendError(SendError):
    """Some recipients did not get the message. The next attempt must go only to those."""

    def __init__(self, response: str, finished_recipients: frozenset[str]) -> None:
        super().__init__(response)
        self.finished_recipients = finished_recipients
        """The addresses that the server accepted or rejected permanently."""


@contextmanager
def explaining_errors() -> Iterator[None]:
    """Convert the errors of a connection to ``SendError``."""
    try:
        yield
    except ssl.SSLCertVerificationError as error:
        raise SendError(
            msg(
                "delivery.certificate_rejected",
                "certificate verification failed: {output}",
                output=error.verify_message,
            )
        ) from None
    except TimeoutError:
        raise SendError(msg("delivery.timed_out", "the server did not respond in time")) from None
    except ConnectionRefusedError:
        raise SendError(
            msg("delivery.connection_refused", "the server refused the connection; check the host and the port")
        ) from None
    except socket.gaierror:
        raise SendError(
            msg("delivery.host_unknown", "cannot resolve the name of the server; check its spelling and the DNS")
        ) from None
    except OSError as error:
        raise SendError(error.strerror or str(error) or type(error).__name__) from None
    except ValueError as error:  # the channel cannot encode an address
        raise SendError(str(error)) from None


def format_response(text: bytes | str) -> str:
    """Return a server's response as one printable line of limited length."""
    decoded = text.decode("utf-8", "replace") if isinstance(text, bytes) else text
    return escape_to_one_line(" ".join(decoded.split()))[:_MAX_RESPONSE_LENGTH]


def create_tls_context(ca_pem: str) -> ssl.SSLContext:
    """Return a context that verifies servers with ``ca_pem``, or with the machine's CAs if that is empty.

    Raises ``SendError`` if ``ca_pem`` is not a certificate.
    """
    try:
        return create_verifying_context(ca_pem=ca_pem or None)
    except ssl.SSLError as error:
        raise SendError(
            msg(
                "contact.authority_invalid",
                "authority: not a certificate in PEM format ({output})",
                output=error.reason,
            )
        ) from None
