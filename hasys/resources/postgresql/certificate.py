"""Print a private key and a self-signed certificate. This runs as a separate process because the library is large."""

import datetime
import sys

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

VALIDITY_YEARS = 30
"""The expiry is never checked. Clients authenticate the server by the password, which is bound to this key."""


def main() -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "hasys")])
    now = datetime.datetime.now(datetime.UTC)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(days=2))
        .not_valid_after(now + datetime.timedelta(days=365 * VALIDITY_YEARS))
        .sign(key, hashes.SHA256())
    )
    no_encryption = serialization.NoEncryption()
    key_pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, no_encryption)
    sys.stdout.write((key_pem + certificate.public_bytes(serialization.Encoding.PEM)).decode())


if __name__ == "__main__":
    main()
