"""Authenticated encryption with AES-GCM. The encrypted form is a random nonce, the ciphertext and the tag.

The library is large, so only a process that encrypts or decrypts imports it.
"""

import os

_NONCE_BYTES = 12


def encrypt(key: bytes, plain: bytes) -> bytes:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    nonce = os.urandom(_NONCE_BYTES)
    return nonce + AESGCM(key).encrypt(nonce, plain, None)


def decrypt(key: bytes, data: bytes) -> bytes:
    """Return the plain text. Raise ``ValueError`` if ``data`` is damaged or was encrypted with another key."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    try:
        return AESGCM(key).decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], None)
    except InvalidTag:
        raise ValueError("the data is damaged or was encrypted with another key") from None
