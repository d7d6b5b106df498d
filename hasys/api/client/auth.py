"""Who calls, and what they may do.

The subject of the caller's certificate says it all: ``O=hasys:<cluster id>, OU=<role>, CN=<name>``.
"""

from __future__ import annotations

import re
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from hashlib import sha256
from urllib.parse import quote, unquote

from hasys.api.client.behalf import ON_BEHALF_KEY, UserIdentity, decode_user
from hasys.api.schema import formats
from hasys.api.schema.errors import NO_ROLE, Denied, Invalid
from hasys.v1 import objects_pb2 as pb

ADMIN, NODE, USER, MANAGER = "admin", "node", "person", "manager"
"""Roles: an admin may do everything; a node may read, report about itself, and ask for operations about itself; a
person may do what objects of kind Access say, and a web manager what they say of the person for whom it asks."""

FORWARDED_KEY = "hasys-forwarded"
"""Metadata ``role/name``: for whom a store asks. Believed from members with a store: they could write the log anyway. A
person's name is written as in a URL."""
CERTIFICATE_KEY = "hasys-certificate"
"""Metadata beside it: the fingerprint of the certificate that a manager showed."""
REQUEST_ID_KEY = "hasys-request"
"""Metadata of a call that changes something: a number that its client gave it, the same each time it is sent again, so
that it is done at most once. Servers of a version that does not know it leave it out."""
_REQUEST_ID = re.compile(r"[0-9a-f]{1,40}")

LEADER_HEALTH_SERVICE = "hasys.leader"
"""Service of gRPC's health check: does this server know a leader at this moment? The others forgive a short election.
Servers of a version that does not know it answer NOT_FOUND."""

NOT_A_MEMBER = "is no member of this cluster"
"""What a node is told whose certificate is right and whose name the members do not have: it was removed."""

_ATTRIBUTE = re.compile(
    r"(?P<key>[A-Za-z0-9.]+)=(?P<value>(?:[^,+\"\\<>;#=]|\\(?:[,+\"\\<>;#= ]|[0-9A-F]{2}))*)(?:,|$)"
)
_ESCAPED = re.compile(rb"\\([0-9A-F]{2}|.)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Caller:
    """An authenticated party."""

    role: str
    name: str
    forwarded: bool = False
    """A store passes this request on for the caller."""
    user: UserIdentity | None = None
    """Who has a certificate of his own, or for whom a manager asks: his rights count."""
    certificate: str = ""
    """Fingerprint of a manager's."""
    authorized: bool = False
    """The gate has looked at his rights (:mod:`hasys.api.server.gate`): this call is his to make."""

    @property
    def actor(self) -> str:
        """How events and operations name the caller: ``admin``, ``agent/n1``, ``kim via office``."""
        if self.user is not None and self.role != USER:
            return f"{self.user.name} via {self.name}"
        return {NODE: f"agent/{self.name}", MANAGER: f"manager/{self.name}"}.get(self.role, self.name)

    def to_author(self) -> pb.Author | None:
        """For what begins later, when his rights must still be there; None: his certificate alone gives them."""
        if self.role == NODE or (self.role == ADMIN and self.user is None):
            return None
        user = self.user or UserIdentity("")
        return pb.Author(
            role=self.role, name=self.name, certificate=self.certificate, person=user.name,
            directory_groups=user.groups,
        )  # fmt: skip

    @classmethod
    def from_author(cls, author: pb.Author) -> Caller:
        """The same caller, later."""
        user = UserIdentity(author.person, tuple(author.directory_groups)) if author.person else None
        return cls(author.role, author.name, user=user, certificate=author.certificate)

    @property
    def is_unrestricted(self) -> bool:
        """An administrator by his certificate."""
        return self.authorized or (self.role == ADMIN and self.user is None)

    def require_admin(self, action: str) -> None:
        """Raises :class:`Denied` for everybody else."""
        if not self.is_unrestricted:
            raise Denied(f"{self.actor} may not {action}: use an admin certificate")

    def require_node(self, node: str, action: str) -> None:
        """Raises :class:`Denied` unless this is the node itself or an admin."""
        if not self.is_unrestricted and (self.role, self.name) != (NODE, node):
            raise Denied(f"{self.actor} may not {action} for node {node!r}: use that node's certificate")

    def forwarding_metadata(self) -> list[tuple[str, str]]:
        """Metadata by which the leader knows for whom a follower asks."""
        name = quote(self.name, safe="") if self.role == USER else self.name
        metadata = [(FORWARDED_KEY, f"{self.role}/{name}")]
        if self.certificate:
            metadata.append((CERTIFICATE_KEY, self.certificate))
        if self.user is not None and self.role != USER:
            metadata.append((ON_BEHALF_KEY, self.user.encode()))
        return metadata


class Authenticator:
    """Recognises callers of one cluster."""

    def __init__(self, cluster_id: str, members: Mapping[str, bool]) -> None:
        """``members``: name -> has it a store?"""
        self._organization = f"hasys:{cluster_id}"
        self._members = dict(members)

    def set_members(self, members: Mapping[str, bool]) -> None:
        self._members = dict(members)

    def authenticate(
        self,
        subject: bytes | None,
        forwarded: str | None = None,
        *,
        pem: bytes | None = None,
        certificate: str = "",
        on_behalf: str | bytes | None = None,
    ) -> Caller:
        """The caller with this certificate (its subject as in RFC 2253, and all of it as ``pem``), who may ask for
        another one: the others are the metadata that say so. Raises :class:`Denied`, ``Invalid``."""
        caller = self._from_certificate(subject, pem)
        if forwarded is not None:
            caller = self._from_forwarded(caller, forwarded, certificate)
        if on_behalf is None:
            return caller
        if caller.role not in (ADMIN, MANAGER):
            raise Denied(f"{caller.actor} may not ask for others: that takes the certificate of a manager")
        return replace(caller, user=decode_user(on_behalf))

    def _from_certificate(self, subject: bytes | None, pem: bytes | None) -> Caller:
        if subject is None:
            raise Denied("no client certificate: use the one that 'hasys init' wrote")
        attributes = parse_subject(subject)
        if attributes.get("O") != self._organization:
            raise Denied("the client certificate is of another cluster")
        role, name = attributes.get("OU", ""), attributes.get("CN", "")
        if role not in (ADMIN, NODE, USER, MANAGER) or not name:
            raise Denied(NO_ROLE)
        if role == NODE and name not in self._members:
            raise Denied(f"node {name!r} {NOT_A_MEMBER}")
        return _make_caller(role, name, _fingerprint(pem) if role == MANAGER and pem else "")

    def _from_forwarded(self, store: Caller, forwarded: str, certificate: str) -> Caller:
        """For whom a store asks."""
        if store.role != NODE or not self._members[store.name]:
            raise Denied(f"{store.name!r} may not pass on requests of others")
        role, _, name = forwarded.partition("/")
        if role not in (ADMIN, NODE, USER, MANAGER) or not name:
            raise Denied("the passed-on caller cannot be read")
        name = unquote(name) if role == USER else name
        return replace(_make_caller(role, name, certificate if role == MANAGER else ""), forwarded=True)


def _make_caller(role: str, name: str, certificate: str) -> Caller:
    if role != USER:
        return Caller(role, name, certificate=certificate)
    if formats.check_user_name(name):
        raise Denied("the client certificate names no person")
    return Caller(role, name, user=UserIdentity(name))


@lru_cache(maxsize=64)
def _fingerprint(pem: bytes) -> str:
    return sha256(ssl.PEM_cert_to_DER_cert(pem.decode("ascii"))).hexdigest()


def get_request_id(metadata: Iterable[tuple[str, str | bytes]] | None) -> str:
    """The number that a client gave its request; empty: none. Raises ``Invalid`` for one that no client of ours gives:
    it becomes a part of what all members store."""
    for key, value in metadata or ():
        if key == REQUEST_ID_KEY:
            if not isinstance(value, str) or not _REQUEST_ID.fullmatch(value):
                raise Invalid((), f"metadata {REQUEST_ID_KEY}: give up to 40 digits and letters a to f")
            return value
    return ""


@lru_cache(maxsize=1024)
def parse_subject(subject: bytes) -> Mapping[str, str]:
    """Attributes of an RFC 2253 subject. Anything unusual (an attribute twice, several in one part, quoting) gives an
    empty mapping: no certificate of ours has it."""
    text = subject.decode("utf-8", "replace")
    attributes: dict[str, str] = {}
    position = 0
    while position < len(text):
        match = _ATTRIBUTE.match(text, position)
        if match is None or match["key"] in attributes:
            return {}
        try:
            value = _ESCAPED.sub(_unescape, match["value"].encode()).decode()
        except UnicodeDecodeError:
            return {}
        if not value.isprintable():
            return {}
        attributes[match["key"]] = value
        position = match.end()
    return attributes


def _unescape(escaped: re.Match[bytes]) -> bytes:
    """``\\EC`` is a byte, ``\\,`` a comma."""
    sequence = escaped[1]
    return bytes.fromhex(sequence.decode()) if len(sequence) > 1 else sequence
