"""The channel on which members get new certificates: one request and one reply over mutual TLS on the consensus port.

It ignores validity periods, so that an expired certificate can be renewed. The server only authenticates the caller,
and leaves the work to a helper process. See docs/development/architecture/access.md.
"""

import logging
import socket
import ssl
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from hasys.config import Member, NodeConfig, endpoint
from hasys.model.certificate_names import ISSUER_ROLE
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.portable import sockets
from hasys.util import commands, dataclass_json
from hasys.util.tls import cluster_protocol, node_name, peer_role, tls_context

log = logging.getLogger(__name__)

SERVER_NAME = "certificates.hasys"
"""The name in the ClientHello that distinguishes this channel from a consensus connection."""
HELPER_COMMAND = (sys.executable, "-P", "-m", "hasys.node.certificates.helper")
CONNECT_SECONDS, HELPER_SECONDS, REPLY_SECONDS = 10.0, 90.0, 120.0
MAX_MESSAGE_BYTES = 64 * 1024
MAX_PER_SOURCE, MAX_CONNECTIONS = 4, 32
_LISTEN_RETRY_SECONDS = 60.0

RENEW, TRUST, SIGN, REISSUE, RETIRE = range(5)
"""A plain renewal, and the stages of a CA replacement. Each stage includes the earlier ones."""


class ChannelUnavailable(Refused):
    """The member is off, rejects the caller's certificate, or has a version without this channel."""


@dataclass(frozen=True, slots=True)
class RenewalRequest:
    """From a member to an issuer: call back and renew what is due."""


@dataclass(frozen=True, slots=True)
class StoresRequest:
    """From a member to a store: list the members that may be issuers. node.yaml can be outdated."""


@dataclass(frozen=True, slots=True)
class OfferRequest:
    """From an issuer to a member: create new keys."""


@dataclass(frozen=True, slots=True)
class KeyOffer:
    """A present certificate and a new public key, both in PEM format."""

    certificate: str
    next_key: str
    proof: str
    """The signature of ``next_key`` by the present key."""


@dataclass(frozen=True, slots=True)
class Offer:
    """A member's reply to :class:`OfferRequest`."""

    trusted: str
    keys: Mapping[str, KeyOffer]
    """By kind, which is ``node`` or ``client``."""
    ca_proof: str = ""
    """If the member has a CA key, its signature of the node's next key."""
    unix_time: int = 0


@dataclass(frozen=True, slots=True)
class Grant:
    """From an issuer to a member: install these."""

    stage: int
    ca: str
    certificates: Mapping[str, str] = field(default_factory=dict)
    ca_key: str = field(default="", repr=False)
    retired_identities: Mapping[str, str] = field(default_factory=dict, repr=False)


@dataclass(frozen=True, slots=True)
class Contact:
    """A member's place on the channel. From an issuer's store to its helper, it means: renew this member."""

    name: str
    role: str
    addresses: tuple[str, ...]
    port: int
    copies: bool

    @classmethod
    def of(cls, member: Member) -> Contact:
        return cls(member.name, member.role, member.addresses, member.raft_port, member.copies)

    def to_member(self) -> Member:
        return Member(self.name, self.role, self.addresses, raft_port=self.port, copies=self.copies)


@dataclass(frozen=True, slots=True)
class ClientRenewal:
    """From an issuer's store to its helper: renew the certificate of an authorized caller of the API."""

    certificate: str


@dataclass(frozen=True, slots=True)
class Reply:
    """The result of any request."""

    error: str = ""
    offer: Offer | None = None
    certificate: str = ""
    trusted: str = ""
    stores: tuple[Contact, ...] = ()
    managers: tuple[str, ...] = ()
    """During a replacement, the managers that this issuer has seen with a certificate of the new CA."""


HelperRequest = OfferRequest | Grant | Contact | ClientRenewal


def call(member: Member, cluster_id: str, context: ssl.SSLContext, request: object) -> Reply:
    """Send a request to the first address at which the member responds. Raises ``Refused``."""
    context.set_alpn_protocols([cluster_protocol(cluster_id)])
    errors = []
    for address in member.addresses:
        try:
            with (
                socket.create_connection((address, member.raft_port), CONNECT_SECONDS) as plain,
                context.wrap_socket(plain, server_hostname=SERVER_NAME) as connection,
            ):
                if (name := node_name(connection.getpeercert())) != member.name:
                    raise ConnectionError(f"{name} responded")
                connection.settimeout(REPLY_SECONDS)
                connection.sendall(dataclass_json.encode(request) + b"\n")
                reply: Reply = dataclass_json.decode(Reply, _read_line(connection))
        except (OSError, HasysError) as error:
            errors.append(f"{endpoint(address, member.raft_port)}: {getattr(error, 'strerror', '') or error}")
            continue
        if reply.error:
            raise Refused(msg("certificate_channel.failed", "on {node}: {cause}", node=member.name, cause=reply.error))
        return reply
    raise ChannelUnavailable(
        msg(
            "certificate_channel.unavailable",
            "cannot exchange certificates with {node} ({output}); check that it is running and that the port is open",
            node=member.name,
            output="; ".join(errors),
        )
    )


def _read_line(connection: ssl.SSLSocket) -> bytes:
    with connection.makefile("rb") as stream:
        if not (line := stream.readline(MAX_MESSAGE_BYTES)):
            raise ConnectionError("the connection was closed")
        return line


def run_helper(config: NodeConfig, request: HelperRequest) -> Reply:
    """Carry out a request in a process that loads the cryptography library. This blocks, and raises ``HasysError``."""
    argv = (*HELPER_COMMAND, str(config.path))
    output = commands.run(argv, timeout=HELPER_SECONDS, stdin=dataclass_json.encode(request)).stdout
    reply: Reply = dataclass_json.decode(Reply, output.encode())
    return reply


def require_ca_key(config: NodeConfig) -> None:
    """Raise ``Refused`` unless this machine is an issuer."""
    if not (config.path.parent.parent / "ca" / "ca.key").is_file():
        raise Refused(msg("certificate_channel.no_ca_key", "{node} does not have the CA key", node=config.name))


class ChannelServer:
    """Serves each connection in a thread, so that neither a caller nor a slow disk delays the member's work."""

    def __init__(self, config: NodeConfig, get_members: Callable[[], Sequence[Member]] = tuple) -> None:
        self._config, self._get_members = config, get_members
        self._sources: Counter[str] = Counter()
        self._sources_lock = threading.Lock()
        self._call_backs = threading.Semaphore(2)

    def accept(self, connection: socket.socket, source: str) -> None:
        """Take over a connection from which nothing has been read."""
        with self._sources_lock:
            if self._sources[source] >= MAX_PER_SOURCE or self._sources.total() >= MAX_CONNECTIONS:
                connection.close()
                return
            try:
                threading.Thread(target=self._serve, args=(connection, source), name="certificate", daemon=True).start()
            except RuntimeError:  # No thread is available. The caller tries again.
                connection.close()
            else:
                self._sources[source] += 1

    def listen(self, address: str) -> None:
        """Accept connections forever. This is for a member without a store, whose consensus port is unused."""
        while True:
            try:
                with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as listener:
                    sockets.allow_rebind(listener)
                    sockets.allow_absent_address(listener)
                    listener.bind((address, self._config.me.raft_port))
                    listener.listen()
                    while True:
                        connection, source = listener.accept()
                        self.accept(connection, source[0])
            except OSError as error:
                log.warning("cannot accept certificates on %s port %d: %s", address, self._config.me.raft_port, error)
                time.sleep(_LISTEN_RETRY_SECONDS)

    def _serve(self, plain: socket.socket, source: str) -> None:
        config = self._config
        try:
            plain.settimeout(CONNECT_SECONDS)
            context = tls_context(config.ca, config.certificate, config.key, server=True)
            with context.wrap_socket(plain, server_side=True) as connection:
                line = _read_line(connection)
                try:
                    reply = self._respond(connection, line)
                except HasysError as error:
                    reply = Reply(str(error))
                connection.sendall(dataclass_json.encode(reply) + b"\n")
        except OSError as error:
            log.debug("certificate request from %s failed: %s", source, error)
        finally:
            plain.close()
            with self._sources_lock:
                self._sources -= Counter([source])

    def _respond(self, connection: ssl.SSLSocket, line: bytes) -> Reply:
        request = dataclass_json.decode(RenewalRequest | StoresRequest | OfferRequest | Grant, line)
        if isinstance(request, OfferRequest | Grant):
            if peer_role(connection.getpeercert()) != ISSUER_ROLE:
                raise Refused(msg("certificate_channel.not_an_issuer", "this request needs the CA key"))
            return run_helper(self._config, request)
        name = node_name(connection.getpeercert())
        members = self._get_members()
        if (member := next((member for member in members if member.name == name), None)) is None:
            raise Refused(msg("certificate_channel.not_a_member", "{node} is not a member of the cluster", node=name))
        if isinstance(request, StoresRequest):
            return Reply(stores=tuple(Contact.of(member) for member in members if member.has_store))
        require_ca_key(self._config)
        with self._call_backs:
            return run_helper(self._config, Contact.of(member))
