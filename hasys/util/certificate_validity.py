"""Read the validity period and the names of a certificate (RFC 5280, section 4.1) from its file.

The module parses the file itself, because a running process has no other use for a certificate library.
"""

import binascii
import datetime
import ipaddress
import math
import time
from collections.abc import Callable
from functools import lru_cache
from pathlib import Path

from hasys.model import key_generation
from hasys.model.certificate_names import ca_id
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.model.value_class import value_class
from hasys.util.files import read_regular

EXPIRY_WARNING_SECONDS = 60 * 86_400.0
"""How long before a certificate expires the warnings begin."""
RENEWAL_SECONDS = 365 * 86_400.0
"""How long before a certificate expires it is renewed."""
_BEGIN = "-----BEGIN CERTIFICATE-----"
_VERSION, _UTC_TIME = 0xA0, 0x17
"""The DER tags of a certificate's optional first field, and of a time with a two-digit year."""
_EXTENSIONS, _IP_ADDRESS = 0xA3, 0x87
"""The DER tags of a certificate's extensions, and of an address among its alternative names."""
_ALTERNATIVE_NAMES = b"\x55\x1d\x11"
"""The object identifier 2.5.29.17."""
_SERIAL_NUMBER = b"\x55\x04\x05"
"""The object identifier 2.5.4.5, an attribute of a subject."""
ORGANIZATION, LIFETIME_POLICY = b"\x55\x04\x0a", b"\x55\x04\x0c"
"""The attributes 2.5.4.10 (O) and 2.5.4.12 (title)."""


@value_class
class Validity:
    """The validity period of a certificate, in seconds since 1970."""

    not_before: float
    not_after: float


def read_validity(certificate: Path) -> Validity:
    """Return the validity period of a PEM certificate. Raise ``ConfigRefused``, naming the file, on failure."""
    return _read(certificate, _parse_validity)


def read_names(certificate: Path) -> set[str]:
    """Return the names in the subject and the alternative names of a PEM certificate. Raise ``ConfigRefused``.

    The result also contains ``self-signed`` if the subject is the issuer.
    """
    try:
        der = _first_certificate_der(read_regular(certificate).decode("ascii"))
        signed_part = _children(_children(_children(der)[0][1])[0][1])
        issuer, _, subject = (content for _, content in signed_part[3 if signed_part[0][0] == _VERSION else 2 :][:3])
        names = [_children(_children(part)[0][1])[1][1] for _, part in _children(subject)]
        for tag, content in signed_part:
            for _, extension in _children(_children(content)[0][1]) if tag == _EXTENSIONS else ():
                if (fields := _children(extension))[0][1] == _ALTERNATIVE_NAMES:
                    names += (
                        str(ipaddress.ip_address(name)).encode() if kind == _IP_ADDRESS else name
                        for kind, name in _children(_children(fields[-1][1])[0][1])
                    )
    except OSError, ValueError, IndexError:
        raise ConfigRefused(
            msg("certificate_file.not_pem", "{path}: not a PEM certificate", path=certificate)
        ) from None
    return {name.decode(errors="replace") for name in names} | ({"self-signed"} if issuer == subject else set())


def read_key_generation(certificate: Path) -> int:
    """Return the key generation (:mod:`hasys.model.key_generation`) of a PEM certificate. Raise ``ConfigRefused``."""
    return key_generation.parse(read_attribute(certificate, _SERIAL_NUMBER))


def read_attribute(certificate: Path, identifier: bytes) -> str:
    """Return an attribute of a PEM certificate's subject, or "" if it has none. Raise ``ConfigRefused``."""
    return _read(certificate, lambda pem: _parse_attribute(pem, identifier))


def read_subjects(certificates: Path) -> frozenset[bytes]:
    """Return the encoded subject of each certificate in a PEM file. Raise ``ConfigRefused``."""
    return _read(certificates, _parse_subjects)


def read_issuer_id(certificate: Path) -> str:
    """Return the ID of the CA that has issued a PEM certificate. Raise ``ConfigRefused``."""
    return ca_id(_read(certificate, lambda pem: _find_attribute(parse_issuer(pem), _SERIAL_NUMBER)))


def read_ca_ids(certificates: Path) -> frozenset[str]:
    """Return the IDs of the CAs in a PEM file. Raise ``ConfigRefused``."""
    return frozenset(ca_id(_find_attribute(subject, _SERIAL_NUMBER)) for subject in read_subjects(certificates))


@lru_cache(maxsize=64)
def parse_issuer(pem: bytes) -> bytes:
    """Return the issuer of a valid certificate, in the encoding of :func:`read_subjects`."""
    return _issuer_and_subject(pem.decode("ascii"))[0]


def is_same_cluster(ca: Path, other_ca: Path) -> bool:
    """Return whether two CA files belong to one cluster, whose CA may have been extended or replaced in between."""
    try:
        if (content := _read(ca, bytes)) and content == _read(other_ca, bytes):
            return True
        return read_attribute(ca, ORGANIZATION) == read_attribute(other_ca, ORGANIZATION) != ""
    except ConfigRefused:
        return False


def _read[Field](certificate: Path, parse: Callable[[bytes], Field]) -> Field:
    try:
        return parse(read_regular(certificate))
    except OSError as e:
        raise ConfigRefused(f"{certificate}: {e.strerror}") from None
    except ValueError, IndexError:
        raise ConfigRefused(
            msg("certificate_file.not_pem", "{path}: not a PEM certificate", path=certificate)
        ) from None


@lru_cache(maxsize=4)
def _parse_validity(pem: bytes) -> Validity:
    der = _first_certificate_der(pem.decode("ascii"))
    _, body, _ = _read_der_element(der, 0)
    tag, offset, end = _read_der_element(der, body)  # the signed part
    tag, _, end = _read_der_element(der, offset)
    fields = 3 if tag == _VERSION else 2  # serial number, algorithm, issuer
    for _ in range(fields):
        _, _, end = _read_der_element(der, end)
    _, offset, _ = _read_der_element(der, end)
    not_before, next_offset = _read_time(der, offset)
    return Validity(not_before, _read_time(der, next_offset)[0])


@lru_cache(maxsize=4)
def _parse_attribute(pem: bytes, identifier: bytes) -> str:
    return _find_attribute(_issuer_and_subject(pem.decode("ascii"))[1], identifier)


def _find_attribute(subject: bytes, identifier: bytes) -> str:
    attributes = (_children(_children(part)[0][1]) for _, part in _children(subject))
    return next((value.decode() for (_, kind), (_, value) in attributes if kind == identifier), "")


@lru_cache(maxsize=4)
def _parse_subjects(pem: bytes) -> frozenset[bytes]:
    _, first, *others = pem.decode("ascii").split(_BEGIN)
    return frozenset(_issuer_and_subject(_BEGIN + body)[1] for body in (first, *others))


def _issuer_and_subject(pem: str) -> tuple[bytes, bytes]:
    signed_part = _children(_children(_children(_first_certificate_der(pem))[0][1])[0][1])
    issuer = 3 if signed_part[0][0] == _VERSION else 2
    return signed_part[issuer][1], signed_part[issuer + 2][1]


def _children(der: bytes) -> list[tuple[int, bytes]]:
    """Return the tag and the content of each DER element in a series."""
    elements, offset = [], 0
    while offset < len(der):
        tag, begin, offset = _read_der_element(der, offset)
        elements.append((tag, der[begin:offset]))
    return elements


def is_clock_behind(certificate: Path, now: float | None = None) -> bool:
    """Return whether this machine's clock is before the start of its own certificate's validity.

    Such a clock is wrong and cannot be used to judge other certificates.
    """
    try:
        return (time.time() if now is None else now) < read_validity(certificate).not_before
    except ConfigRefused:
        return False  # unknown without a readable certificate


def is_out_of_date(certificates: bytes) -> bool:
    """Return whether this machine's clock is outside the validity period of any of these PEM certificates."""
    begin = _BEGIN.encode()
    periods = (_parse_validity(begin + body) for body in certificates.split(begin)[1:])
    return any(not period.not_before <= time.time() <= period.not_after for period in periods)


def days_left(validity: Validity) -> int:
    """Return the whole days until the certificate expires. The result is negative after that."""
    return math.floor((validity.not_after - time.time()) / 86_400)


def wrong_clock_message(certificate: Path) -> str:
    """Return the error message for a clock that is behind."""
    now, not_before = (
        datetime.datetime.fromtimestamp(timestamp, datetime.UTC).strftime("%Y-%m-%d %H:%M")
        for timestamp in (time.time(), read_validity(certificate).not_before)
    )
    return msg(
        "certificate_file.clock_behind",
        t"the system clock reads {now} UTC, before this machine's certificate becomes valid ({not_before}); "
        t"set the clock, or, if it is correct, 'hasys init' ran with a wrong clock",
    )


def _first_certificate_der(pem: str) -> bytes:
    """Decode the first certificate of a PEM file. The ssl module could, but it would delay the start of the guard."""
    body = pem.split(_BEGIN)[1]
    return binascii.a2b_base64(body[: body.index("-----END CERTIFICATE-----")])


def _read_der_element(der: bytes, offset: int) -> tuple[int, int, int]:
    """Return the tag of the DER element at ``offset``, and the offsets at which its content begins and ends."""
    tag, length, begin = der[offset], der[offset + 1], offset + 2
    if length & 0x80:
        size = length & 0x7F
        length, begin = int.from_bytes(der[begin : begin + size]), begin + size
    return tag, begin, begin + length


def _read_time(der: bytes, offset: int) -> tuple[float, int]:
    """Return the time at ``offset``, and the offset of the next element."""
    tag, begin, end = _read_der_element(der, offset)
    text = der[begin:end].decode("ascii")
    if tag == _UTC_TIME:
        text = f"{'19' if text[:2] >= '50' else '20'}{text}"
    return datetime.datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=datetime.UTC).timestamp(), end
