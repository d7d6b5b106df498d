"""Check that the validity period read from a certificate matches the one that ``cryptography`` wrote."""

import datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from hasys.model.errors import ConfigRefused
from hasys.util.certificate_validity import is_clock_behind, read_validity


def write_certificate(
    directory: Path, not_before: datetime.datetime, not_after: datetime.datetime, serial: int = 1 << 100
) -> Path:
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name([])
    certificate = x509.CertificateBuilder(name, name, key.public_key(), serial, not_before, not_after).sign(
        key, hashes.SHA256()
    )
    path = directory / "node.crt"
    path.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    return path


@pytest.mark.parametrize("years", [(1999, 2001), (2024, 2034), (2026, 2126)])
def test_validity_period_matches_certificate(tmp_path: Path, years: tuple[int, int]) -> None:
    not_before, not_after = (datetime.datetime(year, 3, 4, 5, 6, 7, tzinfo=datetime.UTC) for year in years)
    validity = read_validity(write_certificate(tmp_path, not_before, not_after))
    assert (validity.not_before, validity.not_after) == (not_before.timestamp(), not_after.timestamp())


@pytest.mark.parametrize(
    "content", [b"", b"nothing", b"-----BEGIN CERTIFICATE-----\nMAMCAQA=\n-----END CERTIFICATE-----\n"]
)
def test_invalid_certificate_is_refused_with_file_name(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "node.crt"
    path.write_bytes(content)
    with pytest.raises(ConfigRefused, match=r"node\.crt"):
        read_validity(path)
    assert not is_clock_behind(path)


def test_clock_at_1970_is_behind(tmp_path: Path) -> None:
    now = datetime.datetime.now(datetime.UTC)
    path = write_certificate(tmp_path, now - datetime.timedelta(days=1), now + datetime.timedelta(days=1))
    assert is_clock_behind(path, 0.0)
    assert not is_clock_behind(path)
