"""Encrypt secrets for a one-time key of their receiver.

The arguments and replies of steps enter the history. The receiver deletes its key after one use, so nobody can decrypt
what stays there, not even with all keys of the cluster.
"""

import base64
import hmac
import json
import zlib
from collections.abc import Mapping

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hasys.util import encryption

KEY_BYTES = 32
"""Any random bytes of this length are a private key."""


def public_key(private_key: bytes) -> str:
    return _public_bytes(X25519PrivateKey.from_private_bytes(private_key)).hex()


def seal(key: str, files: Mapping[str, str]) -> str:
    """Return the files as text that only the owner of the public ``key`` can read."""
    own, receiver = X25519PrivateKey.generate(), bytes.fromhex(key)
    shared = _derive_key(own, receiver, _public_bytes(own) + receiver)
    content = encryption.encrypt(shared, zlib.compress(json.dumps(dict(files)).encode()))
    return base64.b64encode(_public_bytes(own) + content).decode()


def unseal(private_key: bytes, sealed: str) -> dict[str, str]:
    """Return the files. Raise ``ValueError`` if the text is damaged or is meant for another key."""
    own, data = X25519PrivateKey.from_private_bytes(private_key), base64.b64decode(sealed)
    shared = _derive_key(own, data[:KEY_BYTES], data[:KEY_BYTES] + _public_bytes(own))
    return dict(json.loads(zlib.decompress(encryption.decrypt(shared, data[KEY_BYTES:]))))


def _public_bytes(key: X25519PrivateKey) -> bytes:
    return key.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)


def _derive_key(own: X25519PrivateKey, other: bytes, both_public_keys: bytes) -> bytes:
    secret = own.exchange(X25519PublicKey.from_public_bytes(other))
    return hmac.digest(b"hasys envelope 1" + both_public_keys, secret, "sha256")
