"""A member whose certificate has expired."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from hasys.util.files import replace_file
from tests.support.lab.instrumented import Cluster


@contextmanager
def expired(cluster: Cluster, member: str) -> Iterator[None]:
    """Replace the member's certificate file with one that ended a minute ago. Restart the member to load it.

    The original returns at the end of the block, unless hasys has renewed the certificate.
    """
    file = cluster.folder / member / "node.crt"
    original = file.read_bytes()
    valid, end = x509.load_pem_x509_certificate(original), datetime.now(UTC) - timedelta(minutes=1)
    builder = x509.CertificateBuilder(valid.issuer, valid.subject, valid.public_key(), valid.serial_number)
    builder = builder.not_valid_before(end - timedelta(days=730)).not_valid_after(end)
    for extension in valid.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    ca_key = serialization.load_pem_private_key((cluster.folder / "ca" / "ca.key").read_bytes(), None)
    replacement = builder.sign(ca_key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    replace_file(file, replacement)
    yield
    if file.read_bytes() == replacement:
        replace_file(file, original)
