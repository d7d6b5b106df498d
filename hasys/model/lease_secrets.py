"""The cluster's lease secret, and the key that each node derives from it."""

import hmac

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused


def derive_key(cluster_secret: bytes, node: str) -> bytes:
    """Derive the key for one node's datagrams from the cluster's 32-byte lease secret."""
    return hmac.digest(cluster_secret, b"hasys lease key 1\0" + node.encode(), "sha256")


def parse_secret(content: bytes) -> bytes:
    """Parse the 64 hexadecimal digits in lease.secret or node.secret.

    Raise :class:`hasys.model.errors.Refused` if the content is anything else.
    """
    try:
        secret = bytes.fromhex(content.decode("ascii").strip())
    except ValueError:
        secret = b""
    if len(secret) != 32:
        raise Refused(
            msg("lease.invalid_secret", "invalid secret: expected 64 hexadecimal digits, as written by 'hasys init'")
        )
    return secret
