"""The cluster's own certificate authority (CA).

Commands such as ``hasys init`` and ``hasys cluster cert`` use this module. The node's long-running processes only read
the resulting files.

A subject has O = ``hasys:<cluster id>``, OU = ``node``, ``admin``, ``person`` or ``manager``, and CN = the name. A node
certificate also lists the node's name and all its addresses, so that a client can verify which server it reached. All
keys are EC P-256.
"""

import datetime
import ipaddress
import secrets
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from hasys.model import key_generation
from hasys.model.certificate_names import FIXED, ISSUER_ROLE, RENEWING, ca_id
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.util.certificate_validity import RENEWAL_SECONDS
from hasys.util.files import check_private

CA_LIFETIME = datetime.timedelta(days=3652)
LEAF_LIFETIME = datetime.timedelta(days=731)
_PROOF_PREFIX = b"hasys next key 1\0"
"""Keeps the proof of a key from being a valid signature of anything else."""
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
        return _key_to_pem(self.key)


class CertificateAuthority:
    """Issues the certificates of one cluster."""

    def __init__(
        self, issued: IssuedCertificate, generation: int = 0, trusted: Sequence[x509.Certificate] = ()
    ) -> None:
        self.issued, self.generation = issued, generation
        self.trusted = trusted or (issued.certificate,)
        """The CAs that the cluster trusts. There are two while one replaces the other."""

    @property
    def trusted_pem(self) -> bytes:
        """The content of a member's or a client's ``ca.crt``."""
        return to_pem(*self.trusted)

    def for_generation(self, generation: int) -> CertificateAuthority:
        """Return this CA as the issuer of certificates of a key generation (:mod:`hasys.model.key_generation`)."""
        return CertificateAuthority(self.issued, generation, self.trusted)

    @property
    def organization(self) -> str:
        """The organization, ``hasys:<cluster id>``, in the subject of every certificate of this cluster."""
        return organization(self.issued.certificate)

    @property
    def id(self) -> str:
        """What distinguishes this CA from the cluster's earlier and later ones."""
        return ca_id(_subject_attribute(self.issued.certificate, NameOID.SERIAL_NUMBER))

    @classmethod
    def create(cls, cluster: str, cluster_id: str) -> CertificateAuthority:
        """Create the CA of a new cluster."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = _make_subject(f"hasys:{cluster_id}", None, f"{cluster[:61]} CA")  # A CN has at most 64 characters.
        return cls(IssuedCertificate(_self_sign(name, key), key))

    def create_successor(self) -> CertificateAuthority:
        """Create a new CA for the same cluster. Its subject is unique, because TLS libraries look a CA up by it."""
        old, key = self.issued.certificate, ec.generate_private_key(ec.SECP256R1())
        name = _make_subject(self.organization, None, common_name(old))
        name = x509.Name([*name, x509.NameAttribute(NameOID.SERIAL_NUMBER, secrets.token_hex(8))])
        return CertificateAuthority(IssuedCertificate(_self_sign(name, key, old), key))

    def extend_own_certificate(self) -> x509.Certificate:
        """Return a longer-lasting certificate of this CA, which verifies everything that the present one does."""
        return _self_sign(self.issued.certificate.subject, self.issued.key, self.issued.certificate)

    @classmethod
    def load(cls, directory: Path, key_name: str = "ca.key") -> CertificateAuthority:
        """Read ``ca.crt`` and a key from ``directory``. Raises :class:`ConfigRefused`, naming the file."""
        trusted = read_certificates(directory / "ca.crt")
        try:
            check_private(directory / key_name)
            key = serialization.load_pem_private_key((directory / key_name).read_bytes(), None)
        except OSError as error:
            raise ConfigRefused(
                msg(
                    "pki.ca_key_unreadable",
                    "{path}: {output}; the key that 'hasys init' wrote to DIR/ca is required",
                    path=directory / key_name,
                    output=error.strerror,
                )
            ) from None
        except ValueError, TypeError, UnsupportedAlgorithm:
            raise ConfigRefused(
                msg("pki.invalid_ca_key", "{path}: not a private key in PEM format", path=directory / key_name)
            ) from None
        certificate = next((ca for ca in trusted if ca.public_key() == key.public_key()), None)
        if not isinstance(key, ec.EllipticCurvePrivateKey) or certificate is None:
            raise ConfigRefused(
                msg(
                    "pki.ca_key_mismatch",
                    "{key} is not the private key of {certificate}",
                    key=directory / key_name,
                    certificate=directory / "ca.crt",
                )
            )
        return cls(IssuedCertificate(certificate, key), trusted=trusted)

    def issue_node_certificate(
        self, name: str, addresses: Sequence[str], key: ec.EllipticCurvePrivateKey | None = None
    ) -> IssuedCertificate:
        """Issue a member's certificate, for both server and client authentication, with ``key`` or a new key."""
        alt_names: list[x509.GeneralName] = [x509.DNSName(name)]
        alt_names += [x509.IPAddress(ipaddress.ip_address(a)) for a in addresses]
        return self._issue_certificate("node", name, alt_names, key=key)

    def issue_retired_identity(self, member: x509.Certificate) -> str:
        """Return a key and a certificate with the member's subject, followed by this retired CA, in PEM format."""
        ca, key = self.issued.certificate, ec.generate_private_key(ec.SECP256R1())
        builder = _make_certificate_builder(
            member.subject, ca.subject, key.public_key(), LEAF_LIFETIME, ca.not_valid_before_utc, ca.not_valid_after_utc
        )
        return (_key_to_pem(key) + to_pem(self._sign_leaf(builder, [x509.DNSName(common_name(member))]), ca)).decode()

    def issue_client_certificate(self, role: str, name: str, days: int | None = None) -> IssuedCertificate:
        """Issue a client certificate that renews itself, or else one that ends after ``days`` for good."""
        lifetime = datetime.timedelta(days=days) if days else None
        return self._issue_certificate(role, name, [], lifetime, policy=FIXED if days else RENEWING)

    def issue_issuer_certificate(self) -> IssuedCertificate:
        """Issue the certificate with which this CA calls a member on the certificate channel."""
        return self._issue_certificate(ISSUER_ROLE, ISSUER_ROLE, [])

    def issue_admin_certificate(self, name: str) -> IssuedCertificate:
        """Issue a client certificate with all permissions."""
        return self._issue_certificate("admin", name, [])

    def issue_manager_certificate(self, name: str) -> IssuedCertificate:
        """Issue a web manager's client certificate.

        It lasts as long as the CA. No earlier expiry is needed, because the cluster records which managers it accepts.
        """
        ca_remaining = self.issued.certificate.not_valid_after_utc - datetime.datetime.now(datetime.UTC)
        return self._issue_certificate("manager", name, [], max(ca_remaining, LEAF_LIFETIME))

    def extend(
        self,
        old: x509.Certificate,
        key: ec.EllipticCurvePublicKey | None = None,
        *,
        owner_time: int = 0,
        may_shorten: bool = False,
    ) -> x509.Certificate:
        """Issue a certificate with the identity of ``old``, which the caller has verified, for its key or for ``key``.

        If ``old`` seems to have expired years ago, this clock may be wrong, so an earlier ``owner_time`` (the Unix time
        on the owner's machine) prevails. The result ends before ``old`` only with ``may_shorten``. A fixed lifetime
        stays as it is.
        """
        public_key, ca, subject = key or old.public_key(), self.issued.certificate, old.subject
        assert isinstance(public_key, ec.EllipticCurvePublicKey)
        end = old.not_valid_after_utc
        if lifetime_policy(old) != FIXED:
            now = _now()
            if now > end + LEAF_LIFETIME and 0 < owner_time < now.timestamp():
                now = datetime.datetime.fromtimestamp(owner_time, datetime.UTC)
            is_reset = may_shorten and organizational_unit(old) != "manager"
            end = now + LEAF_LIFETIME if is_reset else max(end, now + LEAF_LIFETIME)
        if organizational_unit(old) == "manager" and not _subject_attribute(old, NameOID.DN_QUALIFIER):
            subject = x509.Name([*subject, x509.NameAttribute(NameOID.DN_QUALIFIER, fingerprint(old))])
        builder = _make_certificate_builder(
            subject, ca.subject, public_key, LEAF_LIFETIME, ca.not_valid_before_utc, end
        )
        names = [name for e in old.extensions if isinstance(e.value, x509.SubjectAlternativeName) for name in e.value]
        return self._sign_leaf(builder, names)

    def _issue_certificate(
        self,
        unit: str,
        name: str,
        alt_names: list[x509.GeneralName],
        lifetime: datetime.timedelta | None = None,
        key: ec.EllipticCurvePrivateKey | None = None,
        policy: str = "",
    ) -> IssuedCertificate:
        key = key or ec.generate_private_key(ec.SECP256R1())
        subject = _make_subject(self.organization, unit, name)
        if policy:
            subject = x509.Name([*subject, x509.NameAttribute(NameOID.TITLE, policy)])
        if self.generation:
            subject = x509.Name([*subject, x509.NameAttribute(NameOID.SERIAL_NUMBER, str(self.generation))])
        not_before = self.issued.certificate.not_valid_before_utc  # A lagging clock must accept a renewed one.
        builder = _make_certificate_builder(
            subject, self.issued.certificate.subject, key.public_key(), lifetime or LEAF_LIFETIME, not_before
        )
        return IssuedCertificate(self._sign_leaf(builder, alt_names), key)

    def _sign_leaf(self, builder: x509.CertificateBuilder, alt_names: list[x509.GeneralName]) -> x509.Certificate:
        builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        builder = builder.add_extension(_key_usage(is_ca=False), critical=True)
        purposes = [ExtendedKeyUsageOID.CLIENT_AUTH]
        if alt_names:
            purposes.append(ExtendedKeyUsageOID.SERVER_AUTH)
            builder = builder.add_extension(x509.SubjectAlternativeName(alt_names), critical=False)
        builder = builder.add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        aki = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.issued.key.public_key())
        builder = builder.add_extension(aki, critical=False)
        return builder.sign(self.issued.key, hashes.SHA256())


def read_certificate(path: Path) -> x509.Certificate:
    """Read the first certificate of a PEM file. Raises :class:`ConfigRefused`, naming the file."""
    return read_certificates(path)[0]


def read_certificates(path: Path) -> list[x509.Certificate]:
    """Read all certificates of a PEM file. Raises :class:`ConfigRefused`, naming the file."""
    try:
        return x509.load_pem_x509_certificates(path.read_bytes())
    except OSError as error:
        raise ConfigRefused(f"{path}: {error.strerror}") from None
    except ValueError, x509.InvalidVersion:
        raise ConfigRefused(msg("pki.invalid_certificate", t"{path}: not a certificate in PEM format")) from None


def to_pem(*certificates: x509.Certificate) -> bytes:
    return b"".join(certificate.public_bytes(serialization.Encoding.PEM) for certificate in certificates)


def parse_certificate(pem: str) -> x509.Certificate:
    """Return the certificate in a PEM text. Raises ``ValueError``."""
    return x509.load_pem_x509_certificate(pem.encode())


def parse_key(pem: bytes) -> ec.EllipticCurvePrivateKey:
    """Return the private key in a PEM text. Raises ``ValueError``."""
    if not isinstance(key := serialization.load_pem_private_key(pem, None), ec.EllipticCurvePrivateKey):
        raise ValueError("not an EC key")
    return key


def parse_public_key(pem: str) -> ec.EllipticCurvePublicKey:
    """Return the public key in a PEM text. Raises ``ValueError``."""
    if not isinstance(key := serialization.load_pem_public_key(pem.encode()), ec.EllipticCurvePublicKey):
        raise ValueError("not an EC key")
    return key


def create_key_pair() -> tuple[bytes, str]:
    """Return a new private key and its public key, in PEM format."""
    key = ec.generate_private_key(ec.SECP256R1())
    public = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    return _key_to_pem(key), public.decode()


def sign_text(key: ec.EllipticCurvePrivateKey, text: str) -> str:
    return key.sign(_PROOF_PREFIX + text.encode(), ec.ECDSA(hashes.SHA256())).hex()


def is_signed_by(certificate: x509.Certificate, text: str, signature: str) -> bool:
    """Return whether :func:`sign_text` has made the signature with the key of this certificate."""
    with suppress(InvalidSignature, ValueError):
        if isinstance(key := certificate.public_key(), ec.EllipticCurvePublicKey):
            key.verify(bytes.fromhex(signature), _PROOF_PREFIX + text.encode(), ec.ECDSA(hashes.SHA256()))
            return True
    return False


def is_issued_by(certificate: x509.Certificate, *authorities: x509.Certificate) -> bool:
    """Return whether one of the CAs has signed the certificate. Validity periods are not checked."""
    for ca in authorities:
        with suppress(InvalidSignature, UnsupportedAlgorithm, TypeError, ValueError):
            certificate.verify_directly_issued_by(ca)
            return True
    return False


def is_due(certificate: x509.Certificate) -> bool:
    """Return whether it is time to renew the certificate."""
    return certificate.not_valid_after_utc.timestamp() - time.time() < RENEWAL_SECONDS


def lifetime_policy(certificate: x509.Certificate) -> str:
    """Return ``RENEWING``, ``FIXED`` or ""."""
    return _subject_attribute(certificate, NameOID.TITLE)


def key_generation_of(certificate: x509.Certificate) -> int:
    return key_generation.parse(_subject_attribute(certificate, NameOID.SERIAL_NUMBER))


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
    not_after: datetime.datetime | None = None,
) -> x509.CertificateBuilder:
    now = _now()
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before or now - _BACKDATE)
        .not_valid_after(not_after or now + lifetime)
    )


def current_time() -> float:
    """Return the Unix time from which a lifetime counts. An obviously lagging clock would shorten it."""
    return max(time.time(), _current_time_lower_bound())


def _now() -> datetime.datetime:
    return datetime.datetime.fromtimestamp(int(current_time()), datetime.UTC)


def _self_sign(
    name: x509.Name, key: ec.EllipticCurvePrivateKey, previous: x509.Certificate | None = None
) -> x509.Certificate:
    """Return a CA certificate. Whatever the clock says, it is valid whenever ``previous`` is."""
    not_before = previous.not_valid_before_utc if previous else None
    not_after = max(previous.not_valid_after_utc, _now() + CA_LIFETIME) if previous else None
    builder = _make_certificate_builder(name, name, key.public_key(), CA_LIFETIME, not_before, not_after)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    builder = builder.add_extension(_key_usage(is_ca=True), critical=True)
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    return builder.sign(key, hashes.SHA256())


def _key_to_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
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
