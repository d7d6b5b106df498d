"""The cluster's own certificate authority. Used by ``init`` and ``cert`` alone; running processes only read its files.

Subjects: O = ``hasys:<cluster id>``, OU = ``node``, ``admin``, ``person`` or ``manager``, CN = name. A node's
certificate also carries all its addresses and its name, so that any client can check which server it reached. Keys are
EC P-256.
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

from hasys.files import check_private
from hasys.model.errors import ConfigRefused

CA_LIFETIME = datetime.timedelta(days=3652)
LEAF_LIFETIME = datetime.timedelta(days=731)
_BACKDATE = datetime.timedelta(days=3652)
"""Certificates begin ten years ago. The clock of a machine that is just being set up may be far ahead, and a clock that
is behind later keeps no node away either."""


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

    def __init__(self, issued: IssuedCertificate) -> None:
        self.issued = issued

    @property
    def organization(self) -> str:
        """``hasys:<cluster id>``, as every certificate of this cluster carries it."""
        return organization(self.issued.certificate)

    @classmethod
    def create(cls, cluster: str, cluster_id: str) -> CertificateAuthority:
        """A new authority for a new cluster."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = _make_subject(f"hasys:{cluster_id}", None, f"{cluster[:61]} CA")  # CN: at most 64
        builder = _make_builder(name, name, key.public_key(), CA_LIFETIME)
        builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        builder = builder.add_extension(_key_usage(is_ca=True), critical=True)
        ski = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        builder = builder.add_extension(ski, critical=False)
        return cls(IssuedCertificate(builder.sign(key, hashes.SHA256()), key))

    @classmethod
    def load(cls, directory: Path) -> CertificateAuthority:
        """Read ``ca.crt`` and ``ca.key``. Raises :class:`ConfigRefused` naming the file."""
        certificate = read_certificate(directory / "ca.crt")
        try:
            check_private(directory / "ca.key")
            key = serialization.load_pem_private_key((directory / "ca.key").read_bytes(), None)
        except OSError as error:
            raise ConfigRefused(
                f"{directory / 'ca.key'}: {error.strerror}: the key that 'hasys init' wrote to DIR/ca is needed"
            ) from None
        except (ValueError, TypeError):
            raise ConfigRefused(f"{directory / 'ca.key'}: not a private key in PEM form") from None
        if not isinstance(key, ec.EllipticCurvePrivateKey) or key.public_key() != certificate.public_key():
            raise ConfigRefused(f"{directory / 'ca.key'}: is not the key of {directory / 'ca.crt'}")
        return cls(IssuedCertificate(certificate, key))

    def issue_node(self, name: str, addresses: Sequence[str]) -> IssuedCertificate:
        """Server and client certificate of a member."""
        alt_names: list[x509.GeneralName] = [x509.DNSName(name)]
        alt_names += [x509.IPAddress(ipaddress.ip_address(a)) for a in addresses]
        return self._issue("node", name, alt_names)

    def issue_admin(self, name: str) -> IssuedCertificate:
        """Client certificate that may do everything."""
        return self._issue("admin", name, [])

    def issue_person(self, name: str) -> IssuedCertificate:
        """Client certificate that may do what objects of kind Access say of that name."""
        return self._issue("person", name, [])

    def issue_manager(self, name: str) -> IssuedCertificate:
        """Client certificate of a web manager. It ends with the authority: the cluster knows whom it lets in."""
        ca_remaining = self.issued.certificate.not_valid_after_utc - datetime.datetime.now(datetime.UTC)
        return self._issue("manager", name, [], max(ca_remaining, LEAF_LIFETIME))

    def _issue(
        self, unit: str, name: str, alt_names: list[x509.GeneralName], lifetime: datetime.timedelta | None = None
    ) -> IssuedCertificate:
        key = ec.generate_private_key(ec.SECP256R1())
        subject = _make_subject(self.organization, unit, name)
        not_before = (
            self.issued.certificate.not_valid_before_utc
        )  # so that a clock which is behind believes a renewed one
        builder = _make_builder(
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
    """The certificate in a PEM file. Raises :class:`ConfigRefused` naming the file."""
    try:
        return x509.load_pem_x509_certificate(path.read_bytes())
    except OSError as error:
        raise ConfigRefused(f"{path}: {error.strerror}") from None
    except ValueError:
        raise ConfigRefused(f"{path}: not a certificate in PEM form") from None


def fingerprint(certificate: x509.Certificate) -> str:
    """SHA-256 of the whole, by which a cluster knows a manager's."""
    return certificate.fingerprint(hashes.SHA256()).hex()


def organization(certificate: x509.Certificate) -> str:
    """O of the subject: ``hasys:<cluster id>``."""
    return _subject_attribute(certificate, NameOID.ORGANIZATION_NAME)


def organizational_unit(certificate: x509.Certificate) -> str:
    """OU of the subject: ``node``, ``admin``, ``person``, ``manager``, or empty for the authority."""
    return _subject_attribute(certificate, NameOID.ORGANIZATIONAL_UNIT_NAME)


def common_name(certificate: x509.Certificate) -> str:
    """CN of the subject."""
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


def _make_builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePublicKey,
    lifetime: datetime.timedelta,
    not_before: datetime.datetime | None = None,
) -> x509.CertificateBuilder:
    earliest = datetime.datetime.fromtimestamp(_program_mtime(), datetime.UTC)
    now = max(datetime.datetime.now(datetime.UTC), earliest).replace(microsecond=0)  # else they might end too soon
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before or now - _BACKDATE)
        .not_valid_after(now + lifetime)
    )


def _program_mtime() -> float:
    """No right clock is before it: the date that the packages give their files, else when they came here."""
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
