"""Encrypt a backup file with a passphrase.

An encrypted file consists of the magic, a salt, a nonce, and the backup under AES-256-GCM. The key is derived with
scrypt. The magic fixes its parameters, so a damaged file cannot demand more memory.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

MAGIC = b"hasysbe1"
MIN_PASSPHRASE_LENGTH = 12
_MAX_LINE_BYTES = 1 << 20
_SALT_BYTES, _NONCE_BYTES = 16, 12
_HEADER_BYTES = len(MAGIC) + _SALT_BYTES + _NONCE_BYTES


def read_passphrase(file: Path) -> bytes:
    """Return the passphrase in the first line of a file. Raises ``Refused`` if it is unreadable or unsuitable."""
    return _read_passphrases(file)[0]


def list_forms(line: bytes) -> list[bytes]:
    """Return the line without the spaces around it, and then as earlier versions used it. Omit what is too short."""
    trimmed = line.decode("utf-8-sig", "surrogateescape").strip().encode(errors="surrogateescape")
    forms = dict.fromkeys((trimmed, line))
    return [form for form in forms if len(form.decode(errors="replace")) >= MIN_PASSPHRASE_LENGTH]


def _read_passphrases(file: Path) -> list[bytes]:
    try:
        with file.open("rb") as stream:
            line = next(iter(stream.readline(_MAX_LINE_BYTES + 1).splitlines()), b"")
    except OSError as error:
        raise Refused(f"{file}: {error.strerror}") from None
    if len(line) > _MAX_LINE_BYTES:
        raise Refused(
            msg(
                "backup_file.long_passphrase",
                "the first line of {path} has more than {count} bytes; specify the file that has the passphrase",
                path=file,
                count=_MAX_LINE_BYTES,
            )
        )
    if not (passphrases := list_forms(line)):
        raise Refused(
            msg(
                "backup_file.short_passphrase",
                "the passphrase in {path} is too short; a backup's passphrase has at least {count} characters",
                path=file,
                count=MIN_PASSPHRASE_LENGTH,
            )
        )
    return passphrases


def encrypt(backup: bytes, passphrase: bytes) -> bytes:
    """Return the encrypted form of a backup file."""
    header = MAGIC + os.urandom(_SALT_BYTES + _NONCE_BYTES)
    return header + _cipher(header, passphrase).encrypt(header[-_NONCE_BYTES:], backup, header)


def decrypt(content: bytes, passphrase_file: Path | None, ask: Callable[[], bytes] | None = None) -> bytes:
    """Return the backup in a file, which need not be encrypted. Raises ``Refused``.

    ``ask`` returns the passphrase if one is needed and there is no ``passphrase_file``.
    """
    if not content.startswith(MAGIC):
        return content
    if passphrase_file is not None:
        passphrases = _read_passphrases(passphrase_file)
    elif ask is not None:
        passphrases = list_forms(ask())
    else:
        raise Refused(
            msg("backup_file.encrypted", "the backup is encrypted; specify its passphrase with --passphrase-file")
        )
    header = content[:_HEADER_BYTES]
    for passphrase in passphrases:
        with suppress(InvalidTag, ValueError):
            return _cipher(header, passphrase).decrypt(header[-_NONCE_BYTES:], content[_HEADER_BYTES:], header)
    raise Refused(msg("backup_file.wrong_passphrase", "the passphrase is wrong, or the backup is damaged"))


def _cipher(header: bytes, passphrase: bytes) -> AESGCM:
    salt = header[len(MAGIC) : len(MAGIC) + _SALT_BYTES]
    return AESGCM(Scrypt(salt, length=32, n=2**17, r=8, p=1).derive(passphrase))
