"""Change the expiry date in a certificate file, so that real processes need no false clock."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from hasys.node.certificates import pki
from hasys.util.credentials import overwrite


def set_days_left(ca_dir: Path, days: float, *files: Path) -> None:
    key = pki.CertificateAuthority.load(ca_dir).issued.key
    for file in files:
        old, end = pki.read_certificate(file), datetime.now(UTC) + timedelta(days=days)
        builder = x509.CertificateBuilder(
            old.issuer,
            old.subject,
            old.public_key(),
            old.serial_number,
            old.not_valid_before_utc,
            end,
            [*old.extensions],
        )
        overwrite(file, pki.to_pem(builder.sign(key, hashes.SHA256())))


def days_left(file: Path) -> int:
    return round((pki.read_certificate(file).not_valid_after_utc - datetime.now(UTC)) / timedelta(days=1))
