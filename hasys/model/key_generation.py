"""The key generation, by which a two-node cluster revokes the keys of a server that it has replaced.

The number is 0 in a new cluster and grows with each replacement. Every member's certificate states it, as the serial
number in the subject. Members accept each other only within one generation. See
docs/development/architecture/recovery.md.
"""

import hmac

from hasys.model.coded_messages import msg

SUBJECT_ATTRIBUTE = "serialNumber"
"""The name under which TLS libraries report the attribute."""


def parse(attribute: str) -> int:
    """Return the generation that the attribute of a subject states. A certificate without it has generation 0."""
    return int(attribute) if attribute.isascii() and attribute.isdigit() else 0


def bind_key(key: bytes, generation: int) -> bytes:
    """Return the form of a datagram key that is valid only in this generation."""
    return hmac.digest(key, b"hasys key generation %d" % generation, "sha256") if generation else key


def describe_replaced(node: str) -> str:
    """Return the message for a machine whose keys are revoked."""
    return msg(
        "key_generation.replaced",
        t"this machine was {node}, which has been replaced; it runs nothing, and its data is outdated; run 'hasys "
        t"node leave' here",
    )
