"""From when until when a certificate is valid, by its file alone: a running process has no use for a library of
certificates (RFC 5280, section 4.1)."""

from __future__ import annotations

import binascii
import datetime
import math
import time
from dataclasses import dataclass
from pathlib import Path

from hasys.model.errors import ConfigRefused

EXPIRY_WARNING_SECONDS = 60 * 86_400.0
"""Seconds before the end of a certificate from which on it is said."""
_VERSION, _UTC_TIME = 0xA0, 0x17
"""Tags: the optional first field of a certificate, and a time with two digits for its year."""


@dataclass(frozen=True, slots=True)
class Validity:
    """Seconds since 1970."""

    not_before: float
    not_after: float


def read_validity(certificate: Path) -> Validity:
    """Raises ``ConfigRefused`` naming the file."""
    try:
        der = _der(certificate.read_text("ascii"))
        _, body, _ = _read_element(der, 0)
        tag, offset, end = _read_element(der, body)  # what is signed
        tag, _, end = _read_element(der, offset)
        fields = 3 if tag == _VERSION else 2  # serial number, algorithm, issuer
        for _ in range(fields):
            _, _, end = _read_element(der, end)
        _, offset, _ = _read_element(der, end)
        not_before, next_offset = _read_time(der, offset)
        return Validity(not_before, _read_time(der, next_offset)[0])
    except OSError as e:
        raise ConfigRefused(f"{certificate}: {e.strerror}") from None
    except (ValueError, IndexError):
        raise ConfigRefused(f"{certificate}: not a certificate in PEM form") from None


def is_clock_behind(certificate: Path, now: float | None = None) -> bool:
    """Is this machine's clock before the begin of its own certificate? Then it is wrong, and no measure of others."""
    try:
        return (time.time() if now is None else now) < read_validity(certificate).not_before
    except ConfigRefused:
        return False  # nobody can tell


def days_left(validity: Validity) -> int:
    """Whole days until the end; negative after it."""
    return math.floor((validity.not_after - time.time()) / 86_400)


def wrong_clock_message(certificate: Path) -> str:
    """What to say of a clock that is behind."""
    now, not_before = (
        datetime.datetime.fromtimestamp(timestamp, datetime.UTC).strftime("%Y-%m-%d %H:%M")
        for timestamp in (time.time(), read_validity(certificate).not_before)
    )
    return (
        f"the clock of this machine is wrong: it says {now} UTC, before its certificate begins ({not_before}): set it; "
        "or, if it is right, 'hasys init' ran by a wrong one"
    )


def _der(pem: str) -> bytes:
    """Decode the first certificate of a PEM file. The ssl module could, but it would delay the start of the guard."""
    body = pem.split("-----BEGIN CERTIFICATE-----")[1]
    return binascii.a2b_base64(body[: body.index("-----END CERTIFICATE-----")])


def _read_element(der: bytes, offset: int) -> tuple[int, int, int]:
    """Tag of the element there, where its content begins, and where it ends."""
    tag, length, begin = der[offset], der[offset + 1], offset + 2
    if length & 0x80:
        size = length & 0x7F
        length, begin = int.from_bytes(der[begin : begin + size]), begin + size
    return tag, begin, begin + length


def _read_time(der: bytes, offset: int) -> tuple[float, int]:
    """The time there, and where the next element begins."""
    tag, begin, end = _read_element(der, offset)
    text = der[begin:end].decode("ascii")
    if tag == _UTC_TIME:
        text = f"{'19' if text[:2] >= '50' else '20'}{text}"
    return datetime.datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=datetime.UTC).timestamp(), end
