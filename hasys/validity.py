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

SOON = 60 * 86_400.0
"""Seconds before the end of a certificate from which on it is said."""
_VERSION, _UTC_TIME = 0xA0, 0x17
"""Tags: the optional first field of a certificate, and a time with two digits for its year."""


@dataclass(frozen=True, slots=True)
class Validity:
    """Seconds since 1970."""

    begins: float
    ends: float


def validity(certificate: Path) -> Validity:
    """Raises ``ConfigRefused`` naming the file."""
    try:
        der = _der(certificate.read_text("ascii"))
        _, body, _ = _element(der, 0)
        tag, at, end = _element(der, body)  # what is signed
        tag, _, end = _element(der, at)
        fields = 3 if tag == _VERSION else 2  # serial number, algorithm, issuer
        for _ in range(fields):
            _, _, end = _element(der, end)
        _, at, _ = _element(der, end)
        begins, after = _moment(der, at)
        return Validity(begins, _moment(der, after)[0])
    except OSError as e:
        raise ConfigRefused(f"{certificate}: {e.strerror}") from None
    except (ValueError, IndexError):
        raise ConfigRefused(f"{certificate}: not a certificate in PEM form") from None


def clock_is_behind(certificate: Path, now: float | None = None) -> bool:
    """Is this machine's clock before the begin of its own certificate? Then it is wrong, and no measure of others."""
    try:
        return (time.time() if now is None else now) < validity(certificate).begins
    except ConfigRefused:
        return False  # nobody can tell


def days_left(valid: Validity) -> int:
    """Whole days until the end; negative after it."""
    return math.floor((valid.ends - time.time()) / 86_400)


def wrong_clock(certificate: Path) -> str:
    """What to say of a clock that is behind."""
    now, begins = (
        datetime.datetime.fromtimestamp(moment, datetime.UTC).strftime("%Y-%m-%d %H:%M")
        for moment in (time.time(), validity(certificate).begins)
    )
    return (
        f"the clock of this machine is wrong: it says {now} UTC, before its certificate begins ({begins}): set it; "
        "or, if it is right, 'hasys init' ran by a wrong one"
    )


def _der(pem: str) -> bytes:
    """Decode the first certificate of a PEM file. The ssl module could, but it would delay the start of the guard."""
    body = pem.split("-----BEGIN CERTIFICATE-----")[1]
    return binascii.a2b_base64(body[: body.index("-----END CERTIFICATE-----")])


def _element(der: bytes, at: int) -> tuple[int, int, int]:
    """Tag of the element there, where its content begins, and where it ends."""
    tag, length, begin = der[at], der[at + 1], at + 2
    if length & 0x80:
        size = length & 0x7F
        length, begin = int.from_bytes(der[begin : begin + size]), begin + size
    return tag, begin, begin + length


def _moment(der: bytes, at: int) -> tuple[float, int]:
    """The time there, and where the next element begins."""
    tag, begin, end = _element(der, at)
    text = der[begin:end].decode("ascii")
    if tag == _UTC_TIME:
        text = f"{'19' if text[:2] >= '50' else '20'}{text}"
    return datetime.datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=datetime.UTC).timestamp(), end
