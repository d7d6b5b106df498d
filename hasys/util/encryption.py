"""Authenticated encryption with AES-GCM. The encrypted form is a random nonce, the ciphertext and the tag."""

import os

from hasys.util import late_libraries

_NONCE_BYTES = 12


def encrypt(key: bytes, plain: bytes) -> bytes:
    cipher, nonce = late_libraries.load("cryptography.hazmat.primitives.ciphers.aead").AESGCM, os.urandom(_NONCE_BYTES)
    return nonce + bytes(cipher(key).encrypt(nonce, plain, None))


def decrypt(key: bytes, data: bytes) -> bytes:
    """Return the plain text. Raise ``ValueError`` if ``data`` is damaged or was encrypted with another key."""
    cipher = late_libraries.load("cryptography.hazmat.primitives.ciphers.aead").AESGCM
    try:
        return bytes(cipher(key).decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], None))
    except late_libraries.load("cryptography.exceptions").InvalidTag:
        raise ValueError("the data is damaged or was encrypted with another key") from None
