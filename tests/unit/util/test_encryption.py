"""Test the format and the errors of hasys.util.encryption. Stored data depends on the format."""

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from hasys.util.encryption import decrypt, encrypt

KEY, NONCE = bytes(range(32)), bytes(range(12))


def test_encrypted_form_is_nonce_ciphertext_and_tag() -> None:
    assert decrypt(KEY, NONCE + AESGCM(KEY).encrypt(NONCE, b"text", None)) == b"text"
    data = encrypt(KEY, b"text")
    assert AESGCM(KEY).decrypt(data[:12], data[12:], None) == b"text"


@pytest.mark.parametrize(("key", "length"), [(bytes(32), 32), (KEY, 31), (KEY, 12), (KEY, 0)], ids=range(4))
def test_wrong_key_or_truncated_data_is_a_value_error(key: bytes, length: int) -> None:
    with pytest.raises(ValueError, match=r"another key|Nonce"):
        decrypt(key, encrypt(KEY, b"text")[:length])
