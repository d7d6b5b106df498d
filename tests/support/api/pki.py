"""Provide a small certificate authority for tests, and loopback node configurations that use it."""

import datetime
import ipaddress
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from hasys.config import Member, NodeConfig

CLUSTER_ID = "c0ffee"
DAY = datetime.timedelta(days=1)


@dataclass(frozen=True)
class TlsFiles:
    """The paths of a CA certificate, an issued certificate and its private key."""

    ca: Path
    certificate: Path
    key: Path


class CertificateAuthority:
    """A CA that writes the certificates and keys that it issues into a directory."""

    def __init__(self, directory: Path, *, cluster_id: str = CLUSTER_ID) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._directory = directory
        self._cluster_id = cluster_id
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "test authority")])
        builder = self._builder(self._name, self._key.public_key(), DAY)
        certificate = builder.add_extension(x509.BasicConstraints(True, None), True).sign(self._key, hashes.SHA256())
        self.ca = directory / "ca.crt"
        self.ca.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))

    def _builder(
        self, subject: x509.Name, key: ec.EllipticCurvePublicKey, lifetime: datetime.timedelta
    ) -> x509.CertificateBuilder:
        now = datetime.datetime.now(datetime.UTC)
        return (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._name)
            .public_key(key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - 2 * DAY)
            .not_valid_after(now + lifetime)
        )

    def issue(
        self, name: str, role: str, *, lifetime: datetime.timedelta = DAY, cluster_id: str = "", common_name: str = ""
    ) -> TlsFiles:
        """Issue a certificate for ``name`` with the given role.

        A negative ``lifetime`` gives an expired certificate. Pass ``common_name`` for a subject that is not a valid
        file name.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name(
            [
                x509.NameAttribute(NameOID.ORGANIZATION_NAME, f"hasys:{cluster_id or self._cluster_id}"),
                x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, role),
                x509.NameAttribute(NameOID.COMMON_NAME, common_name or name),
            ]
        )
        addresses = [
            x509.IPAddress(ipaddress.ip_address(address)) for address in ("127.0.0.1", "127.0.0.2", "127.0.0.3")
        ]
        names = x509.SubjectAlternativeName([x509.DNSName(name), *addresses])
        certificate = (
            self._builder(subject, key.public_key(), lifetime)
            .add_extension(names, False)
            .sign(self._key, hashes.SHA256())
        )
        stem = f"{name}-{role}-{len(list(self._directory.iterdir()))}"
        files = TlsFiles(self.ca, self._directory / f"{stem}.crt", self._directory / f"{stem}.key")
        files.certificate.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
        files.key.write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            )
        )
        return files


def node_config(directory: Path, name: str, members: tuple[Member, ...], files: TlsFiles) -> NodeConfig:
    """Return the configuration of the member ``name``."""
    return NodeConfig(
        path=directory / name / "node.yaml",
        cluster="demo",
        cluster_id=CLUSTER_ID,
        name=name,
        members=members,
        profile="default",
        ca=files.ca,
        certificate=files.certificate,
        key=files.key,
        lease_secret=directory / "lease.secret",
        node_secret=directory / "node.secret",
        data_dir=directory / "data",
        run_dir=directory / "run",
    )
