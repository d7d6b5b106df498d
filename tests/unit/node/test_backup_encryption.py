"""Test how the passphrase of a cluster backup is read from its file."""

from pathlib import Path

import pytest

from hasys.model.errors import Refused
from hasys.node.recovery.backup_encryption import decrypt, encrypt, read_passphrase
from tests.support.messages import pattern

PASSPHRASE = b"correct horse battery"


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "passphrase"


@pytest.mark.parametrize("form", [b"%s", b"%s \t\r\nsecond line", b" %s\r", b"\xef\xbb\xbf%s\n", b"%s\xe3\x80\x80"])
def test_invisible_characters_around_the_passphrase_do_not_count(file: Path, form: bytes) -> None:
    file.write_bytes(form % PASSPHRASE)
    assert read_passphrase(file) == PASSPHRASE


@pytest.mark.parametrize("line", [b"\xff" * 12, b"eleven long "])
def test_line_that_an_earlier_version_accepted_is_still_accepted(file: Path, line: bytes) -> None:
    file.write_bytes(line + b"\n")
    assert read_passphrase(file) == line


def test_backup_that_an_earlier_version_encrypted_with_the_spaces_is_readable(file: Path) -> None:
    file.write_bytes(PASSPHRASE + b" \n")
    assert decrypt(encrypt(b"state", PASSPHRASE + b" "), file) == b"state"


def test_only_the_first_line_is_limited(file: Path) -> None:
    file.write_bytes(PASSPHRASE + b"\n" + bytes(2 << 20))
    assert read_passphrase(file) == PASSPHRASE
    file.write_bytes(bytes(2 << 20))
    with pytest.raises(Refused, match=pattern("backup_file.long_passphrase")):
        read_passphrase(file)
