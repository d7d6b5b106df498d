"""TLS to servers outside the cluster, which accepts the same certificates after an upgrade of Python."""

import ssl
from pathlib import Path


def create_verifying_context(ca_file: Path | str | None = None, ca_pem: str | None = None) -> ssl.SSLContext:
    """Return a client context that verifies the server's name and chain with the given CA, or the machine's CAs.

    Since Python 3.13, the default context also rejects certificates that do not follow RFC 5280 strictly, as those of
    older corporate CAs. An upgrade of the operating system would then cut a node off from a server that it trusted.
    """
    context = ssl.create_default_context(cafile=ca_file, cadata=ca_pem)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
