"""The receiving side of a renewal: offer new keys, and install what an issuer grants."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from cryptography import x509

from hasys.api.join.certificate_channel import RETIRE, TRUST, Grant, KeyOffer, Offer, OfferRequest, Reply
from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.node.certificates import pki
from hasys.node.certificates.ca_directory import CaDirectory, update_trust, write_retired_identities
from hasys.node.certificates.renewal import find_local_ca, member_credentials
from hasys.util.certificate_validity import is_same_cluster
from hasys.util.credentials import Credentials
from hasys.util.files import lock_directory


@dataclass(frozen=True, slots=True)
class Recipient:
    """The files of one machine. ``credentials`` has the kinds of :attr:`Offer.keys`, and the first one is essential."""

    credentials: Mapping[str, Credentials]
    ca: CaDirectory | None = None

    @classmethod
    def of_member(cls, config: NodeConfig) -> Recipient:
        ca_dir = find_local_ca(config)
        return cls(
            member_credentials(config),
            CaDirectory(ca_dir) if ca_dir and is_same_cluster(config.ca, ca_dir / "ca.crt") else None,
        )

    def respond(self, request: OfferRequest | Grant) -> Reply:
        """Carry out an issuer's request. Raises ``HasysError``, ``OSError`` or ``ValueError``."""
        if isinstance(request, OfferRequest):
            return Reply(offer=self._offer())
        ca = pki.parse_certificate(request.ca)
        for kind, files in self.credentials.items():
            with lock_directory(files.directory):
                write_retired_identities(files, request.retired_identities if kind == "node" else {})
                _install(files, ca, request.stage, request.certificates.get(kind, ""), is_node=kind == "node")
        if self.ca is not None and request.ca_key:
            self.ca.advance(pki.IssuedCertificate(ca, pki.parse_key(request.ca_key.encode())), request.stage)
        return Reply(managers=self.ca.renewed_managers() if self.ca else ())

    def _offer(self) -> Offer:
        (first, files), *others = self.credentials.items()
        keys, ca_proof = {first: _offer_key(files)}, ""
        for kind, other in others:
            with suppress(ValueError):  # A damaged administrator's key must not cost the member its certificate.
                keys[kind] = _offer_key(other)
        if self.ca is not None:
            with suppress(ConfigRefused):  # Nor must a damaged CA directory.
                ca_proof = pki.sign_text(self.ca.current().issued.key, keys[first].next_key)
        return Offer(files.ca.read_text("ascii"), keys, ca_proof, int(pki.current_time()))


def _offer_key(files: Credentials) -> KeyOffer:
    private, public = pki.create_key_pair()
    with lock_directory(files.directory):
        files.stage_key(private)
        proof = pki.sign_text(pki.parse_key(files.key.read_bytes()), public)
        return KeyOffer(files.certificate.read_text("ascii"), public, proof)


def _install(files: Credentials, ca: x509.Certificate, stage: int, certificate: str, *, is_node: bool) -> None:
    """Change the files in an order in which the owner always trusts its own certificate."""
    files.finish_switch()
    update_trust(files.ca, ca, min(stage, TRUST))
    if certificate:
        new = pki.parse_certificate(certificate)
        if (
            new.subject != pki.read_certificate(files.certificate).subject
            or not pki.is_issued_by(new, *pki.read_certificates(files.ca))
            or not files.next_key.exists()
            or new.public_key() != pki.parse_key(files.next_key.read_bytes()).public_key()
        ):
            raise _changed_meanwhile(files)
        files.switch(pki.to_pem(new))
    files.next_key.unlink(missing_ok=True)
    if stage == RETIRE:
        if is_node and not pki.is_issued_by(pki.read_certificate(files.certificate), ca):
            raise _changed_meanwhile(files)
        update_trust(files.ca, ca, RETIRE)


def _changed_meanwhile(files: Credentials) -> Refused:
    return Refused(
        msg(
            "certificate_renewal.mismatch",
            "the new certificate does not match the files in {path}, which another renewal may have changed; try again",
            path=files.directory,
        )
    )
