"""Tests for module archives. An archive is either intact and signed, or refused before its contents are read."""

from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from hasys.model.errors import Refused
from hasys.modules import signed_archive
from tests.support.messages import pattern

FILES = {"module.yaml": "name: shop\n# 가게\n", "objects.yaml": "kind: Group\n", "scripts/a.sh": "exit 0\n"}


def test_unpack_returns_files_and_signer_fingerprint(tmp_path: Path) -> None:
    key = signed_archive.load_or_create_key(tmp_path / "keys" / "module.key")
    files, signer = signed_archive.unpack(signed_archive.pack(FILES, key), "shop.hasys")
    assert files == FILES
    assert signer == signed_archive.fingerprint(key.public_key().public_bytes_raw())
    again = signed_archive.load_or_create_key(tmp_path / "keys" / "module.key")
    assert again.private_bytes_raw() == key.private_bytes_raw()


def test_modified_byte_is_detected_at_any_position() -> None:
    data = signed_archive.pack(FILES, Ed25519PrivateKey.generate())
    header_end = data.index(b"\n")
    for offset in (20, header_end - 10, header_end + 1, header_end + 600, len(data) - 1):
        with pytest.raises(
            Refused, match=pattern("module_archive.not_an_archive") + "|" + pattern("module_archive.bad_signature")
        ):
            signed_archive.unpack(data[:offset] + bytes([data[offset] ^ 1]) + data[offset + 1 :], "shop.hasys")


@pytest.mark.parametrize("data", [b"", b"{}\n", b"[1]\n", b"PK\x03\x04", b'{"format": "hasys-module-1"}\n'])
def test_other_file_formats_are_refused(data: bytes) -> None:
    with pytest.raises(Refused, match=pattern("module_archive.not_an_archive", source="shop")):
        signed_archive.unpack(data, "shop")


def test_directory_saved_on_windows_is_normalized(tmp_path: Path) -> None:
    (tmp_path / "scripts").mkdir()
    for name, text in FILES.items():
        (tmp_path / name).write_bytes(b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode())
    assert signed_archive.read_module_files(tmp_path) == FILES
