"""The signing side of a renewal: decide what a member or a client gets, and deliver it."""

import datetime
import ssl
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cryptography import x509

from hasys.api.join import certificate_channel as channel
from hasys.api.join.certificate_channel import REISSUE, RENEW, RETIRE, Grant, KeyOffer, Offer, OfferRequest, Reply
from hasys.config import Member
from hasys.model.certificate_names import FIXED, RENEWING
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.certificates import pki
from hasys.node.certificates.ca_directory import CaDirectory
from hasys.node.certificates.pki import CertificateAuthority
from hasys.node.certificates.recipient import Recipient
from hasys.portable import IS_WINDOWS
from hasys.util.files import memory_file
from hasys.util.tls import tls_context

_Send = Callable[[OfferRequest | Grant], Reply]


@dataclass(frozen=True, slots=True)
class Outcome:
    """The state of a recipient after an update."""

    expires_at: datetime.datetime
    has_ca_key: bool
    renewed_managers: Sequence[str]


@dataclass(frozen=True, slots=True)
class Issuer:
    """Updates the certificates of members. Its methods block, and raise ``HasysError`` or ``OSError``."""

    directory: CaDirectory
    key_generation: int = 0
    """Node certificates of earlier key generations are revoked."""
    is_manual: bool = False
    """Whether an operator asks. That renews what is not due, and accepts the certificates of a retired CA."""
    successor: CertificateAuthority | None = None
    """The new CA, for the stages of a replacement."""

    def update_member(self, member: Member, stage: int = RENEW) -> Outcome:
        """Update the machine that responds as this member at its address."""
        accepted, errors = self._accepted_cas(), []
        others = (self.successor, *self.directory.retired()) if self.is_manual else ()
        for authority in filter(None, (self.directory.current(), *others)):
            cluster_id = authority.organization.removeprefix("hasys:")
            send = partial(channel.call, member, cluster_id, _issuer_context(authority, accepted))
            try:
                offer = send(OfferRequest()).offer
            except channel.ChannelUnavailable as error:
                errors.append(error)
            else:
                return self._grant(send, self._check_identity(member, offer), stage, member.is_administration_server)
        raise errors[0]

    def update_local(self, recipient: Recipient, stage: int = RENEW) -> Outcome:
        """Update files on this machine."""
        offer = recipient.respond(OfferRequest()).offer
        assert offer is not None
        if not self._is_genuine(next(iter(offer.keys.values()))):
            raise _not_renewable(next(iter(recipient.credentials.values())).certificate)
        return self._grant(recipient.respond, offer, stage, may_administer=True)

    def _accepted_cas(self) -> Sequence[x509.Certificate]:
        return self.directory.known_certificates() if self.is_manual else self.directory.current().trusted

    def _is_genuine(self, key: KeyOffer) -> bool:
        certificate = pki.parse_certificate(key.certificate)
        is_ours = pki.is_issued_by(certificate, *self._accepted_cas())
        return is_ours and pki.is_signed_by(certificate, key.next_key, key.proof)

    def _check_identity(self, member: Member, offer: Offer | None) -> Offer:
        if offer is not None and "node" in offer.keys and self._is_genuine(offer.keys["node"]):
            certificate = pki.parse_certificate(offer.keys["node"].certificate)
            identity = pki.organizational_unit(certificate), pki.common_name(certificate)
            if identity == ("node", member.name) and pki.key_generation_of(certificate) >= self.key_generation:
                return offer
        raise _not_renewable(member.name)

    def _grant(self, send: _Send, offer: Offer, stage: int, may_administer: bool) -> Outcome:
        authority = self.successor or self.directory.current()
        ca, is_forced = authority.issued.certificate, self.is_manual and stage == RENEW
        main_kind = "node" if "node" in offer.keys else "client"
        main = offer.keys[main_kind]
        has_ca_key = any(pki.is_signed_by(known, main.next_key, offer.ca_proof) for known in self._accepted_cas())
        if stage == RENEW and len(authority.trusted) == 1 and self._trusts_retired_ca(offer):
            stage = RETIRE  # It has missed the end of a replacement.
        certificates = {}
        for kind, key in offer.keys.items():
            old = pki.parse_certificate(key.certificate)
            is_client = pki.organizational_unit(old) in ("admin", "person")
            if kind != main_kind and not (is_client and (may_administer or has_ca_key) and self._is_genuine(key)):
                continue
            is_due = stage == RENEW and pki.is_due(old) and pki.lifetime_policy(old) != FIXED
            if is_forced or is_due or (stage >= REISSUE and not pki.is_issued_by(old, ca)):
                public_key, owner_time = pki.parse_public_key(key.next_key), 0 if is_forced else offer.unix_time
                new = authority.extend(old, public_key, owner_time=owner_time, may_shorten=is_forced)
                certificates[kind] = pki.to_pem(new).decode()
        ca_key = authority.issued.key_pem.decode() if has_ca_key and stage != RENEW else ""
        result = pki.parse_certificate(certificates.get(main_kind, main.certificate))
        retired = self.directory.issue_retired_identities(result) if stage == RETIRE and main_kind == "node" else {}
        reply = send(Grant(stage, pki.to_pem(ca).decode(), certificates, ca_key, retired))
        return Outcome(result.not_valid_after_utc, has_ca_key, reply.managers)

    def _trusts_retired_ca(self, offer: Offer) -> bool:
        retired = {authority.issued.certificate.subject for authority in self.directory.retired()}
        return any(ca.subject in retired for ca in x509.load_pem_x509_certificates(offer.trusted.encode()))


def renew_client(directory: CaDirectory, pem: str) -> Reply:
    """Return the certificate that an authorized caller of the API should use from now on, and the CAs to trust."""
    certificate, authority, successor = pki.parse_certificate(pem), directory.current(), directory.successor()
    name, is_manager = pki.common_name(certificate), pki.organizational_unit(certificate) == "manager"
    renews = is_manager or pki.lifetime_policy(certificate) == RENEWING
    if not renews or not pki.is_issued_by(certificate, *authority.trusted):
        raise _not_renewable(name)
    ca = authority.issued.certificate
    is_current = pki.is_issued_by(certificate, ca)
    is_carried_over = is_manager and successor is not None and successor.issued.certificate.subject == ca.subject
    if is_carried_over and is_current:
        directory.record_renewed_manager(name)
    elif is_carried_over or (is_current and pki.is_due(certificate)):
        certificate = authority.extend(certificate)
    return Reply(certificate=pki.to_pem(certificate).decode(), trusted=authority.trusted_pem.decode())


def _issuer_context(authority: CertificateAuthority, accepted: Sequence[x509.Certificate]) -> ssl.SSLContext:
    issued = authority.issue_issuer_certificate()
    with _as_file(pki.to_pem(*accepted)) as ca, _as_file(issued.certificate_pem + issued.key_pem) as identity:
        return tls_context(ca, identity, identity, server=False)


@contextmanager
def _as_file(content: bytes) -> Iterator[Path]:
    """Yield a path for the ssl module, which reads keys only from files. On Linux, nothing reaches a disk."""
    if IS_WINDOWS:
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "issuer.pem").write_bytes(content)
            yield Path(directory, "issuer.pem")
    else:
        with memory_file(content) as file:
            file.flush()
            yield Path(f"/proc/self/fd/{file.fileno()}")


def _not_renewable(name: object) -> Refused:
    return Refused(
        msg(
            "certificate_renewal.not_renewable",
            t"{name}: the certificate is revoked, is from another CA, or is not one that renews itself",
        )
    )
