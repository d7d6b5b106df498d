"""Authentication of API callers.

The subject of the caller's certificate carries the whole identity: ``O=hasys:<cluster id>, OU=<role>, CN=<name>``.
"""

import re
import ssl
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from hashlib import sha256
from urllib.parse import quote, unquote

from hasys.api.client.impersonation import ON_BEHALF_KEY, REQUESTER_KEY, UserIdentity, decode_user
from hasys.api.schema import string_formats
from hasys.api.schema.errors import Denied, Invalid, NotAMember
from hasys.model import key_generation
from hasys.model.certificate_names import FIRST_FINGERPRINT, server_admin_name
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

ADMIN, NODE, USER, MANAGER = "admin", "node", "person", "manager"
"""The roles that a certificate can name.

An admin may do everything. A node may read, and may send reports and request operations about itself. A user may do
what Access objects allow, and a web manager what they allow for the user on whose behalf it calls.
"""

FORWARDED_KEY = "hasys-forwarded"
"""The metadata key whose value ``role/name`` names the original caller of a forwarded request.

It is trusted from members that run a store, because those could write the log anyway. A user's name is percent-encoded.
"""
CERTIFICATE_KEY = "hasys-certificate"
"""The metadata key for the fingerprint of the manager certificate behind a forwarded request."""
REQUEST_ID_KEY = "hasys-request"
"""The metadata key for the ID of a mutating request.

The client sends the same ID with every attempt, so that the request is applied at most once.
"""
_MAX_REQUESTER_CHARACTERS = 200
_REQUEST_ID = re.compile(r"[0-9a-f]{1,40}")

LEADER_HEALTH_SERVICE = "hasys.leader"
"""The gRPC health service that reports whether the server knows a leader right now.

The other health services tolerate a short election.
"""


_ATTRIBUTE = re.compile(
    r"(?P<key>[A-Za-z0-9.]+)=(?P<value>(?:[^,+\"\\<>;#=]|\\(?:[,+\"\\<>;#= ]|[0-9A-F]{2}))*)(?:,|$)"
)
_ESCAPED = re.compile(rb"\\([0-9A-F]{2}|.)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Caller:
    """The authenticated caller of a request."""

    role: str
    name: str
    forwarded: bool = False
    """Whether a store forwarded the request for this caller."""
    user: UserIdentity | None = None
    """The user whose permissions apply, who has either their own certificate or a manager acting for them."""
    certificate: str = ""
    """The fingerprint of the certificate, if the caller is a manager."""
    requester: str = ""
    """For an administrator's certificate that runs a task, who requested the task."""
    authorized: bool = False
    """Whether the authorizer (:mod:`hasys.api.server.authorization`) has checked the caller's permissions and allowed
    this call.
    """

    @property
    def actor(self) -> str:
        """The caller's name in events and operations, such as ``admin``, ``agent/n1`` or ``kim via office``."""
        if self.requester:
            return self.requester
        if self.user is not None and self.role != USER:
            return f"{self.user.name} via {self.name}"
        return {NODE: f"agent/{self.name}", MANAGER: f"manager/{self.name}"}.get(self.role, self.name)

    def to_author(self) -> pb.Author | None:
        """Return the identity to store with a scheduled operation, so that permissions can be rechecked when it starts.

        Return None if the certificate alone confers the permissions.
        """
        if self.role == NODE or (self.role == ADMIN and self.user is None):
            return None
        user = self.user or UserIdentity("")
        return pb.Author(
            role=self.role, name=self.name, certificate=self.certificate, person=user.name,
            directory_groups=user.groups,
        )  # fmt: skip

    @classmethod
    def from_author(cls, author: pb.Author) -> Caller:
        """Restore the caller that :meth:`to_author` described.

        The user counts as elevated, because an operation that needs elevation is only stored if its request had it.
        """
        user = UserIdentity(author.person, tuple(author.directory_groups), elevated=True) if author.person else None
        return cls(author.role, author.name, user=user, certificate=author.certificate)

    @property
    def is_unrestricted(self) -> bool:
        """Whether the call is already authorized, or the caller has an admin certificate and acts for no other user."""
        return self.authorized or (self.role == ADMIN and self.user is None)

    def require_admin(self, action: str) -> None:
        """Raise :class:`Denied` unless the caller is unrestricted. ``action`` names the request in the message."""
        if not self.is_unrestricted:
            raise Denied(
                msg(
                    "authorization.admin_required", t"{self.actor} is not allowed to {action}: use an admin certificate"
                )
            )

    def require_node(self, node: str, action: str) -> None:
        """Raise :class:`Denied` unless the caller is ``node`` itself or is unrestricted."""
        if not self.is_unrestricted and (self.role, self.name) != (NODE, node):
            raise Denied(
                msg(
                    "authorization.other_node",
                    t"{self.actor} is not allowed to {action} for node {node!r}: use that node's certificate",
                )
            )

    def forwarding_metadata(self) -> list[tuple[str, str]]:
        """Return the metadata that identifies this caller to the leader when a follower forwards the request."""
        name = quote(self.name, safe="") if self.role == USER else self.name
        metadata = [(FORWARDED_KEY, f"{self.role}/{name}")]
        if self.requester:
            metadata.append((REQUESTER_KEY, quote(self.requester)))
        if self.certificate:
            metadata.append((CERTIFICATE_KEY, self.certificate))
        if self.user is not None and self.role != USER:
            metadata.append((ON_BEHALF_KEY, self.user.encode()))
        return metadata


class Authenticator:
    """The component that identifies the callers of one cluster by their certificates."""

    def __init__(
        self,
        cluster_id: str,
        members: Mapping[str, bool],
        get_removed_servers: Callable[[], Iterable[str]] = tuple,
        get_replaced_servers: Callable[[], Mapping[str, int]] = dict,
    ) -> None:
        """``members`` maps the name of each member to whether it runs a store."""
        self._get_removed_servers = get_removed_servers
        self._get_replaced_servers = get_replaced_servers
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
        requester: str = "",
    ) -> Caller:
        """Return the caller that presented a certificate.

        Raise :class:`Denied` or ``Invalid`` if it is not acceptable.

        ``subject`` is the certificate's subject in RFC 2253 form, and ``pem`` is the whole certificate. The remaining
        arguments are the metadata values with which a store or a manager acts for another caller.
        """
        caller = self._caller_from_certificate(subject, pem)
        if forwarded is not None:
            caller = self._caller_from_forwarded_request(caller, forwarded, certificate)
        if on_behalf is None:
            name = unquote(requester)[:_MAX_REQUESTER_CHARACTERS] if caller.role == ADMIN else ""
            return replace(caller, requester=name) if name and name.isprintable() else caller
        if caller.role not in (ADMIN, MANAGER):
            raise Denied(
                msg(
                    "authentication.impersonation_denied",
                    t"{caller.actor} is not allowed to act on behalf of other users: a manager certificate is required",
                )
            )
        return replace(caller, user=decode_user(on_behalf))

    def _caller_from_certificate(self, subject: bytes | None, pem: bytes | None) -> Caller:
        if subject is None:
            raise Denied(
                msg("authentication.no_certificate", "no client certificate: use the one that 'hasys init' created")
            )
        attributes = parse_subject(subject)
        if attributes.get("O") != self._organization:
            raise Denied(msg("authentication.other_cluster", "the client certificate belongs to another cluster"))
        role, name = attributes.get("OU", ""), attributes.get("CN", "")
        if role not in (ADMIN, NODE, USER, MANAGER) or not name:
            raise Denied(msg("authentication.no_role", "the client certificate names no role of hasys"))
        if role == NODE and name not in self._members:
            raise NotAMember(msg("authentication.not_a_member", t"node {name!r} is not a member of this cluster"))
        for server in self._get_removed_servers() if role == ADMIN else ():
            if name == server_admin_name(server) and server not in self._members:
                raise NotAMember(
                    msg(
                        "authentication.removed_server",
                        "the certificate {name} belongs to {node}, which was removed from the cluster: run the command "
                        "on a member",
                        name=name,
                        node=server,
                    )
                )
        generation = key_generation.parse(attributes.get(key_generation.SUBJECT_ATTRIBUTE, ""))
        for server, minimum in self._get_replaced_servers().items():
            if generation < minimum and (role, name) in ((NODE, server), (ADMIN, server_admin_name(server))):
                raise NotAMember(
                    msg(
                        "authentication.replaced_server",
                        "the certificate {name} belongs to the machine that was {node} before {node} was replaced: "
                        "run 'hasys node leave' on that machine, and other commands on a member",
                        name=name,
                        node=server,
                    )
                )
        enrolled_as = (attributes.get(FIRST_FINGERPRINT) or _fingerprint(pem)) if role == MANAGER and pem else ""
        return _make_caller(role, name, enrolled_as)

    def _caller_from_forwarded_request(self, store: Caller, forwarded: str, certificate: str) -> Caller:
        """Return the original caller of a request that ``store`` forwarded."""
        if store.role != NODE or not self._members[store.name]:
            raise Denied(msg("authentication.forwarding_denied", t"{store.name!r} is not allowed to forward requests"))
        role, _, name = forwarded.partition("/")
        if role not in (ADMIN, NODE, USER, MANAGER) or not name:
            raise Denied(
                msg(
                    "authentication.invalid_forwarded_caller", "the caller identity of the forwarded request is invalid"
                )
            )
        name = unquote(name) if role == USER else name
        return replace(_make_caller(role, name, certificate if role == MANAGER else ""), forwarded=True)


def _make_caller(role: str, name: str, certificate: str) -> Caller:
    if role != USER:
        return Caller(role, name, certificate=certificate)
    if string_formats.check_user_name(name):
        raise Denied(msg("authentication.invalid_user", "the client certificate has no valid user name"))
    return Caller(role, name, user=UserIdentity(name))


@lru_cache(maxsize=64)
def _fingerprint(pem: bytes) -> str:
    return sha256(ssl.PEM_cert_to_DER_cert(pem.decode("ascii"))).hexdigest()


def get_request_id(metadata: Iterable[tuple[str, str | bytes]] | None) -> str:
    """Return the ID that the client gave its request, or "" if there is none.

    Raise ``Invalid`` if the ID has an unexpected format, because it becomes part of the replicated state.
    """
    for key, value in metadata or ():
        if key == REQUEST_ID_KEY:
            if not isinstance(value, str) or not _REQUEST_ID.fullmatch(value):
                raise Invalid(
                    (),
                    msg(
                        "api.invalid_request_id",
                        "metadata {key}: expected up to 40 hexadecimal digits (0-9, a-f)",
                        key=REQUEST_ID_KEY,
                    ),
                )
            return value
    return ""


@lru_cache(maxsize=1024)
def parse_subject(subject: bytes) -> Mapping[str, str]:
    """Return the attributes of an RFC 2253 subject.

    Return an empty mapping for anything that hasys certificates never contain, such as a repeated attribute, several
    attributes in one component, or quoting.
    """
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
    """Decode one escape sequence, which is either a byte in hexadecimal or a literal character such as a comma."""
    sequence = escaped[1]
    return bytes.fromhex(sequence.decode()) if len(sequence) > 1 else sequence
