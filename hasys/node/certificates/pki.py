"""The cluster's own certificate authority (CA).

Commands such as ``hasys init`` and ``hasys cert`` use this module. The node's long-running processes only read the
resulting files.

A subject has O = ``hasys:<cluster id>``, OU = ``node``, ``admin``, ``person`` or ``manager``, and CN = the name. A node
certificate also lists the node's name and all its addresses, so that a client can verify which server it reached. All
keys are EC P-256.
"""

from __future__ import annotations

import datetime
import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.util.files import check_private

CA_LIFETIME = datetime.timedelta(days=3652)
LEAF_LIFETIME = datetime.timedelta(days=731)
_BACKDATE = datetime.timedelta(days=3652)
"""Certificates are valid from ten years ago.

The clock of a machine that is being set up may be far ahead, and a clock that later falls behind must not lock a node
out either.
"""


@dataclass(frozen=True, slots=True)
class IssuedCertificate:
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def certificate_pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        return self.key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )


class CertificateAuthority:
    """Issues the certificates of one cluster."""

    def __init__(self, issued: IssuedCertificate, generation: int = 0) -> None:
        self.issued, self.generation = issued, generation

    def for_generation(self, generation: int) -> CertificateAuthority:
        """Return this CA as the issuer of certificates of a key generation (:mod:`hasys.model.key_generation`)."""
        return CertificateAuthority(self.issued, generation)

    @property
    def organization(self) -> str:
        """The organization, ``hasys:<cluster id>``, in the subject of every certificate of this cluster."""
        return organization(self.issued.certificate)

    @classmethod
    def create(cls, cluster: str, cluster_id: str) -> CertificateAuthority:
        """Create the CA of a new cluster."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = _make_subject(f"hasys:{cluster_id}", None, f"{cluster[:61]} CA")  # A CN has at most 64 characters.
        builder = _make_certificate_builder(name, name, key.public_key(), CA_LIFETIME)
        builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        builder = builder.add_extension(_key_usage(is_ca=True), critical=True)
        ski = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        builder = builder.add_extension(ski, critical=False)
        return cls(IssuedCertificate(builder.sign(key, hashes.SHA256()), key))

    @classmethod
    def load(cls, directory: Path) -> CertificateAuthority:
        """Read ``ca.crt`` and ``ca.key`` from ``directory``. Raises :class:`ConfigRefused`, naming the file."""
        certificate = read_certificate(directory / "ca.crt")
        try:
            check_private(directory / "ca.key")
            key = serialization.load_pem_private_key((directory / "ca.key").read_bytes(), None)
        except OSError as error:
            raise ConfigRefused(
                msg(
                    "pki.ca_key_unreadable",
                    "{path}: {output}; the key that 'hasys init' wrote to DIR/ca is required",
                    path=directory / "ca.key",
                    output=error.strerror,
                )
            ) from None
        except (ValueError, TypeError):
            raise ConfigRefused(
                msg("pki.invalid_ca_key", "{path}: not a private key in PEM format", path=directory / "ca.key")
            ) from None
        if not isinstance(key, ec.EllipticCurvePrivateKey) or key.public_key() != certificate.public_key():
            raise ConfigRefused(
                msg(
                    "pki.ca_key_mismatch",
                    "{key} is not the private key of {certificate}",
                    key=directory / "ca.key",
                    certificate=directory / "ca.crt",
                )
            )
        return cls(IssuedCertificate(certificate, key))

    def issue_node_certificate(
        self, name: str, addresses: Sequence[str], key: ec.EllipticCurvePrivateKey | None = None
    ) -> IssuedCertificate:
        """Issue a member's certificate, for both server and client authentication, with ``key`` or a new key."""
        alt_names: list[x509.GeneralName] = [x509.DNSName(name)]
        alt_names += [x509.IPAddress(ipaddress.ip_address(a)) for a in addresses]
        return self._issue_certificate("node", name, alt_names, key=key)

    def issue_admin_certificate(self, name: str) -> IssuedCertificate:
        """Issue a client certificate with all permissions."""
        return self._issue_certificate("admin", name, [])

    def issue_user_certificate(self, name: str) -> IssuedCertificate:
        """Issue a client certificate with the permissions that the ``Access`` objects grant to ``name``."""
        return self._issue_certificate("person", name, [])

    def issue_manager_certificate(self, name: str) -> IssuedCertificate:
        """Issue a web manager's client certificate.

        It lasts as long as the CA. No earlier expiry is needed, because the cluster records which managers it accepts.
        """
        ca_remaining = self.issued.certificate.not_valid_after_utc - datetime.datetime.now(datetime.UTC)
        return self._issue_certificate("manager", name, [], max(ca_remaining, LEAF_LIFETIME))

    def extend(self, old: x509.Certificate) -> x509.Certificate:
        """Issue a certificate that differs from ``old``, one of this CA's own, only in its validity period."""
        key, ca = old.public_key(), self.issued.certificate
        assert isinstance(key, ec.EllipticCurvePublicKey)
        builder = _make_certificate_builder(old.subject, ca.subject, key, LEAF_LIFETIME, ca.not_valid_before_utc)
        for extension in old.extensions:
            builder = builder.add_extension(extension.value, extension.critical)
        return builder.sign(self.issued.key, hashes.SHA256())

    def _issue_certificate(
        self,
        unit: str,
        name: str,
        alt_names: list[x509.GeneralName],
        lifetime: datetime.timedelta | None = None,
        key: ec.EllipticCurvePrivateKey | None = None,
    ) -> IssuedCertificate:
        key = key or ec.generate_private_key(ec.SECP256R1())
        subject = _make_subject(self.organization, unit, name)
        if self.generation:
            subject = x509.Name([*subject, x509.NameAttribute(NameOID.SERIAL_NUMBER, str(self.generation))])
        not_before = self.issued.certificate.not_valid_before_utc  # A lagging clock must accept a renewed one.
        builder = _make_certificate_builder(
            subject, self.issued.certificate.subject, key.public_key(), lifetime or LEAF_LIFETIME, not_before
        )
        builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        builder = builder.add_extension(_key_usage(is_ca=False), critical=True)
        purposes = [ExtendedKeyUsageOID.CLIENT_AUTH]
        if alt_names:
            purposes.append(ExtendedKeyUsageOID.SERVER_AUTH)
            builder = builder.add_extension(x509.SubjectAlternativeName(alt_names), critical=False)
        builder = builder.add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        aki = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.issued.key.public_key())
        builder = builder.add_extension(aki, critical=False)
        return IssuedCertificate(builder.sign(self.issued.key, hashes.SHA256()), key)


def read_certificate(path: Path) -> x509.Certificate:
    """Read a certificate from a PEM file. Raises :class:`ConfigRefused`, naming the file."""
    try:
        return x509.load_pem_x509_certificate(path.read_bytes())
    except OSError as error:
        raise ConfigRefused(f"{path}: {error.strerror}") from None
    except ValueError:
        raise ConfigRefused(
            msg("pki.invalid_certificate", "{path}: not a certificate in PEM format", path=path)
        ) from None


def fingerprint(certificate: x509.Certificate) -> str:
    """Return the SHA-256 fingerprint, by which a cluster identifies a manager's certificate."""
    return certificate.fingerprint(hashes.SHA256()).hex()


def organization(certificate: x509.Certificate) -> str:
    """Return the subject's organization (O), which is ``hasys:<cluster id>``."""
    return _subject_attribute(certificate, NameOID.ORGANIZATION_NAME)


def organizational_unit(certificate: x509.Certificate) -> str:
    """Return the subject's OU: ``node``, ``admin``, ``person``, ``manager``, or "" for the CA."""
    return _subject_attribute(certificate, NameOID.ORGANIZATIONAL_UNIT_NAME)


def common_name(certificate: x509.Certificate) -> str:
    """Return the subject's common name (CN)."""
    return _subject_attribute(certificate, NameOID.COMMON_NAME)


def _subject_attribute(certificate: x509.Certificate, oid: x509.ObjectIdentifier) -> str:
    attributes = certificate.subject.get_attributes_for_oid(oid)
    return str(attributes[0].value) if attributes else ""


def _make_subject(organization: str, unit: str | None, name: str) -> x509.Name:
    attributes = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization)]
    if unit:
        attributes.append(x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, unit))
    attributes.append(x509.NameAttribute(NameOID.COMMON_NAME, name))
    return x509.Name(attributes)


def _make_certificate_builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePublicKey,
    lifetime: datetime.timedelta,
    not_before: datetime.datetime | None = None,
) -> x509.CertificateBuilder:
    earliest = datetime.datetime.fromtimestamp(_current_time_lower_bound(), datetime.UTC)
    # A lagging clock would shorten the lifetime.
    now = max(datetime.datetime.now(datetime.UTC), earliest).replace(microsecond=0)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before or now - _BACKDATE)
        .not_valid_after(now + lifetime)
    )


def _current_time_lower_bound() -> float:
    """Return a lower bound for the current time, namely the modification time of this file.

    That is the date that the package gave its files, or else the time at which they were installed.
    """
    return Path(__file__).stat().st_mtime


def _key_usage(*, is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )
