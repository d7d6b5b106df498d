"""Print the TLS files with which the pgBackRest processes of a database's replicas authenticate each other.

The key of the certificate authority is derived from the replication password, so the nodes need to exchange nothing.
This runs as a separate process because the library is large. It reads the password and the node's address from its
standard input, and prints a JSON object with the members ``ca``, ``cert`` and ``key``.
"""

import datetime
import hmac
import ipaddress
import json
import sys
from contextlib import suppress

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

_VALIDITY = datetime.datetime(2000, 1, 1, tzinfo=datetime.UTC), datetime.datetime(2100, 1, 1, tzinfo=datetime.UTC)
"""Access ends when the password changes, so the certificates do not depend on the clocks."""
_SECRET_BYTES = 31
"""Any number of this length is below the order of the curve."""


def create_files(password: str, address: str) -> dict[str, str]:
    """Return the PEM files of the node at ``address``. The certificate is valid for a server and for a client."""
    secret = hmac.digest(password.encode(), b"hasys pgbackrest authority 1", "sha256")[:_SECRET_BYTES]
    authority_key = ec.derive_private_key(int.from_bytes(secret) + 1, ec.SECP256R1())
    key = ec.generate_private_key(ec.SECP256R1())
    names: list[x509.GeneralName] = [x509.DNSName(address)]  # Older versions of pgBackRest compare only DNS names.
    with suppress(ValueError):
        names.append(x509.IPAddress(ipaddress.ip_address(address)))

    def sign(name: str, subject_key: ec.EllipticCurvePrivateKey, extension: x509.ExtensionType) -> str:
        issuer, subject = (x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, n)]) for n in ("hasys backups", name))
        builder = x509.CertificateBuilder(
            issuer, subject, subject_key.public_key(), x509.random_serial_number(), *_VALIDITY
        ).add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
        return builder.sign(authority_key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()

    no_encryption = serialization.NoEncryption()
    return {
        "ca": sign("hasys backups", authority_key, x509.BasicConstraints(ca=True, path_length=0)),
        "cert": sign("hasys", key, x509.SubjectAlternativeName(names)),
        "key": key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, no_encryption).decode(),
    }


if __name__ == "__main__":
    json.dump(create_files(*sys.stdin.read().split()), sys.stdout)
