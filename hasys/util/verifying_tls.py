"""TLS to servers outside the cluster."""

import ssl
from pathlib import Path


def create_verifying_context(ca_file: Path | str | None = None, ca_pem: str | None = None) -> ssl.SSLContext:
    """Return a client context that verifies the server's name and chain with the given CA, or the machine's CAs.

    The default context also rejects certificates that do not follow RFC 5280 strictly, as those of older corporate CAs.
    """
    context = ssl.create_default_context(cafile=ca_file, cadata=ca_pem)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
