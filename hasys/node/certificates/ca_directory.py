"""The directory that holds the CA key, and its changes when the CA is extended or replaced.

``ca.crt`` lists the trusted CAs, and ``ca.key`` selects the one that signs. During a replacement, ``next.key`` is the
new CA's key. Each ``retired-*.pem`` is a former CA with its key, which only a member that was absent still trusts.
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from cryptography import x509

from hasys.api.join.certificate_channel import RENEW, RETIRE, SIGN, TRUST
from hasys.model.certificate_names import retired_identity_file
from hasys.node.certificates import pki
from hasys.node.certificates.pki import CertificateAuthority, IssuedCertificate
from hasys.util.credentials import Credentials, overwrite
from hasys.util.files import PUBLIC_MODE, lock_directory, read_or_empty, replace_file, replace_files

MAX_RETIRED_IDENTITIES = 24
"""More would not fit into a message of the certificate channel."""


def write_retired_identities(files: Credentials, identities: Mapping[str, str]) -> None:
    """Store the result of :meth:`CaDirectory.issue_retired_identities` next to the member's certificate."""
    for ca, pem in identities.items():
        overwrite(files.directory / retired_identity_file(ca), pem.encode(), like=files.key)


def update_trust(file: Path, ca: x509.Certificate, stage: int) -> None:
    """Bring a file of trusted CAs to a stage. A renewal only extends a CA that the file already lists."""
    trusted = {known.subject: known for known in pki.read_certificates(file)}
    if ca.subject in trusted or stage >= TRUST:
        trusted[ca.subject] = max(trusted.get(ca.subject, ca), ca, key=lambda known: known.not_valid_after_utc)
    overwrite(file, pki.to_pem(*([trusted[ca.subject]] if stage == RETIRE else trusted.values())))


class CaDirectory:
    """A CA directory. Its methods raise ``ConfigRefused`` or ``OSError``."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._next_key, self._managers = path / "next.key", path / "next.managers"

    def current(self) -> CertificateAuthority:
        """Return the CA that signs, after extending its certificate if that is due."""
        authority = CertificateAuthority.load(self.path)
        if pki.is_due(authority.issued.certificate):
            with suppress(OSError), lock_directory(self.path):  # A CA on a read-only medium can still sign.
                update_trust(self.path / "ca.crt", authority.extend_own_certificate(), RENEW)
                return CertificateAuthority.load(self.path)
        return authority

    def successor(self) -> CertificateAuthority | None:
        """Return the new CA of an unfinished replacement."""
        return CertificateAuthority.load(self.path, self._next_key.name) if self._next_key.exists() else None

    def retired(self) -> list[CertificateAuthority]:
        return [
            CertificateAuthority(IssuedCertificate(pki.read_certificate(file), pki.parse_key(file.read_bytes())))
            for file in sorted(self.path.glob("retired-*.pem"))
        ]

    def keep_retired(self, pem: bytes) -> None:
        """Store the certificate and key of a former CA."""
        name = f"retired-{pki.fingerprint(pki.parse_certificate(pem.decode()))[:16]}.pem"
        overwrite(self.path / name, pem, like=self.path / "ca.key")

    def issue_retired_identities(self, member: x509.Certificate) -> dict[str, str]:
        """Return, by CA ID, the identities with which a member tells machines of a retired CA that they are out."""
        by_age = sorted(self.retired(), key=lambda ca: ca.issued.certificate.not_valid_after_utc)
        return {ca.id: ca.issue_retired_identity(member) for ca in by_age[-MAX_RETIRED_IDENTITIES:]}

    def refresh_retired_identities(self, files: Credentials) -> None:
        """Write these identities for a member whose files are on this machine."""
        write_retired_identities(files, self.issue_retired_identities(pki.read_certificate(files.certificate)))

    def known_certificates(self) -> list[x509.Certificate]:
        """Return the certificates of the trusted and the retired CAs."""
        return [*pki.read_certificates(self.path / "ca.crt"), *(ca.issued.certificate for ca in self.retired())]

    def advance(self, new: IssuedCertificate, stage: int) -> None:
        """Bring the directory to a stage of the replacement by ``new``. It is usable after each write."""
        with lock_directory(self.path):
            update_trust(self.path / "ca.crt", new.certificate, TRUST)
            authority, key = CertificateAuthority.load(self.path), self.path / "ca.key"
            if len(authority.trusted) > 1:
                overwrite(self._next_key, new.key_pem, like=key)
            if stage >= SIGN and (old := authority.issued).certificate.subject != new.certificate.subject:
                self._managers.unlink(missing_ok=True)
                self.keep_retired(old.certificate_pem + old.key_pem)
                overwrite(key, new.key_pem)
            if stage == RETIRE:
                self._next_key.unlink(missing_ok=True)
                self._managers.unlink(missing_ok=True)
                update_trust(self.path / "ca.crt", new.certificate, RETIRE)

    def reissue(self, files: Credentials) -> x509.Certificate:
        """Write a new key and certificate for the identity in ``files``, which the caller has verified."""
        authority, (key, public_key) = self.current(), pki.create_key_pair()
        with lock_directory(files.directory):
            files.finish_switch()
            new = authority.extend(
                pki.read_certificate(files.certificate), pki.parse_public_key(public_key), may_shorten=True
            )
            replace_files({
                files.key: (key, 0o600),
                files.certificate: (pki.to_pem(new), PUBLIC_MODE),
                files.ca: (authority.trusted_pem, PUBLIC_MODE),
            })  # fmt: skip
        return new

    def refresh_undelivered(self, member_dir: Path) -> None:
        """Reissue the files that wait here for a machine to join, if they have expired or their CA is retired."""
        for directory, kind in ((member_dir, "node"), (member_dir / "client", "client")):
            if (files := Credentials.in_directory(directory, kind)).certificate.exists():
                old, retired = pki.read_certificate(files.certificate), (ca.issued.certificate for ca in self.retired())
                if pki.is_issued_by(old, *(self.known_certificates() if files.seconds_left() < 0 else retired)):
                    self.reissue(files)
                if kind == "node":
                    self.refresh_retired_identities(files)

    def renewed_managers(self) -> tuple[str, ...]:
        """Return the managers that are known to use the new CA."""
        return tuple(read_or_empty(self._managers).decode(errors="replace").split())

    def record_renewed_manager(self, name: str) -> None:
        with lock_directory(self.path):
            replace_file(self._managers, "\n".join(sorted({*self.renewed_managers(), name})).encode())
