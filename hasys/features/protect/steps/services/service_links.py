"""Decide from the facts about this machine's services which of them use each other."""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cached_property
from ipaddress import ip_address
from itertools import groupby, permutations

from hasys.comparison.local_servers import DNS_PORT, Endpoint, find_endpoints
from hasys.comparison.named_ports import LOCAL_HOST, find_named_ports
from hasys.features.protect.steps.services.path_selection import is_within
from hasys.model.coded_messages import msg
from hasys.model.machine_services import is_mail_transfer_agent
from hasys.model.service_protection import Listener


@dataclass(frozen=True, slots=True)
class Engine:
    """Patterns for a kind of server whose clients need not name its socket or port."""

    name: str
    programs: str
    drivers: str
    """The files that its clients load."""
    names: str
    """Its names in settings and in source code."""


_ENGINES = (
    Engine("mariadb", "mariadbd|mysqld", "mysql|mariadb", "(pdo_|py)?mysql[i2]?(_p?connect)?|mariadb"),
    Engine(
        "postgresql",
        "postgres|postmaster",
        r"libpq\b|pgsql|psycopg|asyncpg",
        "postgres(ql)?(_psycopg2)?|postgis|psycopg2?|(pdo_)?pgsql|pg(_p?connect)?",
    ),
    Engine("redis", "(redis|valkey)-server", "redis", "redis|valkey"),
    Engine("memcached", "memcached", "memcache", "memcached?"),
    Engine("mongodb", "mongod", "mongo", "mongodb"),
)
_MAILBOX_PORTS = frozenset((110, 143, 993, 995))
_DATABASE_HOST = re.compile(r"(db|database|sql)[\W_]{0,3}(host|server)", re.IGNORECASE)
_HOST_SETTING = re.compile(r"\b(host|hostname|server)\b['\"\]]*\s*[=:,]", re.IGNORECASE)
_TLS_SETTING = re.compile(r"tls|ssl|cert|\.pem\b", re.IGNORECASE)
_PATH = re.compile(r"/[\w./@+-]+")
_PORT_SETTING = re.compile(r"port\W{1,8}(\d{1,5})\b", re.IGNORECASE)


def find_engine(programs: Collection[str]) -> Engine | None:
    return next((item for item in _ENGINES if any(re.fullmatch(item.programs, name) for name in programs)), None)


@dataclass(frozen=True)
class Service:
    """The facts about a service that can link it to another."""

    unit: str
    programs: Collection[str] = ()
    libraries: Collection[str] = ()
    listeners: Sequence[Listener] = ()
    socket_paths: Sequence[str] = ()
    connections: Mapping[Endpoint, str] = field(default_factory=dict)
    """The local endpoints to which it is connected, each TCP port with its address."""
    settings: Sequence[tuple[str, str]] = ()
    """The location, as FILE:LINE, and the text of each line of its configuration."""
    requires: Collection[str] = ()
    after: Collection[str] = ()
    targets: Collection[str] = ()
    """The wrapper units that stand for this service together with different ones."""
    directories: Collection[str] = ()

    @property
    def public_ports(self) -> set[int]:
        return {listener.port for listener in self.listeners if not listener.is_loopback}

    @cached_property
    def endpoints(self) -> list[Endpoint]:
        ports = {listener.port for listener in self.listeners if listener.protocol == "tcp"}
        return [*self.socket_paths, *sorted(ports - {DNS_PORT})]

    @cached_property
    def engine(self) -> Engine | None:
        return find_engine(self.programs)

    @property
    def has_mailboxes(self) -> bool:
        return not _MAILBOX_PORTS.isdisjoint(self.endpoints)

    @cached_property
    def named_endpoints(self) -> dict[Endpoint, str]:
        """The location of the first setting that names each local endpoint."""
        found: dict[Endpoint, str] = {}
        for index, (location, line) in enumerate(self.settings):
            endpoints = [*find_endpoints(line)]
            if ports := _PORT_SETTING.findall(line):
                nearby = self.settings[max(index - 2, 0) : index + 3]
                if any(_file_of(other) == _file_of(location) and re.search(LOCAL_HOST, text) for other, text in nearby):
                    endpoints += map(int, ports)
            for endpoint in endpoints:
                found.setdefault(endpoint, location)
        for _, group in groupby(self.settings, lambda setting: _file_of(setting[0])):
            locations, lines = zip(*group, strict=True)
            for index, port in find_named_ports(lines):
                found.setdefault(port, locations[index])
        return found


class LinkKind(Enum):
    USE = auto()
    """The client reaches the server on whichever node it runs."""
    OWN_ADDRESS = auto()
    """The client reaches the server at the name or at a network address of this machine."""
    SHARING = auto()
    """The two belong together, and start in any order."""


@dataclass(frozen=True, slots=True)
class Link:
    """A reason why two services must run on the same node."""

    client: str
    server: str
    reason: str
    endpoint: Endpoint = ""
    kind: LinkKind = LinkKind.USE


def find_links(services: Sequence[Service], own_hosts: Collection[str]) -> list[Link]:
    """Return the links, the best evidence for each pair first. ``own_hosts`` are this machine's names and addresses."""
    names = "|".join(re.escape(host) for host in own_hosts if not re.match(f"{LOCAL_HOST}|localhost", host))
    own_host = rf"(?<![\w.-])(?:{names or '(?!)'})(?![\w.-])"
    return [
        link
        for client, server in permutations(services, 2)
        for links in (
            _find_uses(client, server),
            _find_own_address(client, server, own_host),
            _find_sharing(client, server),
        )
        for link in links
    ]


def _find_uses(client: Service, server: Service) -> Iterator[Link]:
    pair = client.unit, server.unit
    if is_mail_transfer_agent(server.unit):
        return
    # Instances of one database share their configuration directory, which names the sockets of all.
    for endpoint in server.endpoints if client.engine is None else ():
        if endpoint not in client.endpoints and (location := client.named_endpoints.get(endpoint)):
            yield Link(*pair, _describe_setting(*pair, location), endpoint)
    for endpoint in server.endpoints:
        host = client.connections.get(endpoint)
        if host is not None and (not host or ip_address(host).is_loopback):
            yield Link(*pair, _describe_connection(*pair, host, endpoint), endpoint)
    if server.engine and not client.engine and (reason := _find_database_use(client, server, server.engine)):
        yield Link(*pair, reason)
    if server.unit in client.requires:
        yield Link(*pair, _describe_dependency(*pair))


def _find_database_use(client: Service, server: Service, engine: Engine) -> str:
    """Return the evidence that a client uses a database at its default socket or port, or ""."""
    pair = client.unit, server.unit
    mentions = _find_mentions(client, engine)
    drivers = sorted(name for path in client.libraries if re.search(engine.drivers, name := path.rpartition("/")[2]))
    if is_mail_transfer_agent(client.unit):  # Some builds are linked with every driver.
        drivers = []
    is_ordered = server.unit in client.after and not is_mail_transfer_agent(client.unit)
    if not (mentions or drivers or is_ordered):
        return ""
    hosts = _find_host_settings(client, mentions)
    local = [location for location, line in hosts if re.search(rf"{LOCAL_HOST}|:///|@/|(''|\"\")\W{{0,255}}$", line)]
    if local:
        return _describe_setting(*pair, local[0])
    mentioned = set(mentions)
    names_other_host = any(location not in mentioned or re.search(r"://|host|\(", line) for location, line in hosts)
    if server.public_ports and names_other_host:
        return ""
    if mentions:
        return _describe_setting(*pair, mentions[0])
    if not drivers:
        return "" if server.public_ports else _describe_dependency(*pair)
    return msg(
        "protect.link_driver",
        "{client} has loaded {file}, a driver for {server}",
        client=client.unit,
        server=server.unit,
        file=drivers[0],
    )


def _find_mentions(client: Service, engine: Engine) -> list[str]:
    """Return the locations that name an engine as a value, a URL scheme or a function."""
    pattern = re.compile(
        rf"""(?:[=:]\s*|["'.>@]|new\s+\\?|^)(?:{engine.names})(?:["':(+<;]|\.connect|$)""", re.IGNORECASE
    )
    return [location for location, line in client.settings if pattern.search(line)]


def _find_host_settings(client: Service, mentions: Collection[str]) -> list[tuple[str, str]]:
    """Return the settings that can hold the host of a database."""
    files, locations = set(map(_file_of, mentions)), set(mentions)
    return [
        (location, line)
        for location, line in client.settings
        if location in locations
        or _DATABASE_HOST.search(line)
        or (_file_of(location) in files and _HOST_SETTING.search(line))
    ]


def _find_own_address(client: Service, server: Service, own_host: str) -> Iterator[Link]:
    pair = client.unit, server.unit
    ports = sorted(server.public_ports - {DNS_PORT})
    if not ports or client.engine or is_mail_transfer_agent(server.unit):
        return
    with_port = re.compile(rf"{own_host}\]?:({'|'.join(map(str, ports))})\b")
    locations = [location for location, line in client.settings if with_port.search(line)]
    if server.engine:
        # The host name is often also the name of the database or of its user.
        as_host = re.compile(
            rf"""(?:(?:(?<!local)host|hostname|server)[^\w/]{{1,8}}|@|\(["']|//(?![^/]*@)){own_host}""", re.IGNORECASE
        )
        hosts = _find_host_settings(client, _find_mentions(client, server.engine))
        locations += (location for location, line in hosts if as_host.search(line))
    for location in dict.fromkeys(locations):
        yield Link(*pair, _describe_setting(*pair, location), kind=LinkKind.OWN_ADDRESS)
    for port in () if locations else ports:
        if (host := client.connections.get(port)) and not ip_address(host).is_loopback:
            yield Link(*pair, _describe_connection(*pair, host, port), kind=LinkKind.OWN_ADDRESS)


def _find_sharing(client: Service, server: Service) -> Iterator[Link]:
    pair = client.unit, server.unit
    if is_mail_transfer_agent(client.unit) and server.has_mailboxes:
        reason = msg(
            "protect.link_mail",
            "{client} delivers the mail that {server} serves",
            client=client.unit,
            server=server.unit,
        )
        yield Link(*pair, reason, kind=LinkKind.SHARING)
    for location, line in client.settings if is_mail_transfer_agent(client.unit) else ():
        # A list server writes the tables by which its mail is routed. A shared certificate routes nothing.
        if not _TLS_SETTING.search(line) and any(is_within(path, server.directories) for path in _PATH.findall(line)):
            yield Link(*pair, _describe_setting(*pair, location), kind=LinkKind.SHARING)
    shared = [path for path in client.directories if is_within(path, server.directories)]
    shared += set(client.targets) & set(server.targets)
    if shared and not any(map(is_mail_transfer_agent, pair)):
        reason = msg(
            "protect.link_shared",
            "{client} and {server} share {name}",
            client=client.unit,
            server=server.unit,
            name=min(shared),
        )
        yield Link(*pair, reason, kind=LinkKind.SHARING)


def _describe_setting(client: str, server: str, location: str) -> str:
    return msg("protect.link_setting", t"{client} uses {server} ({location})")


def _describe_connection(client: str, server: str, host: str, endpoint: Endpoint) -> str:
    address = f"{host}:{endpoint}" if host else endpoint
    return msg("protect.link_connection", t"{client} is connected to {server} at {address}")


def _describe_dependency(client: str, server: str) -> str:
    return msg("protect.link_dependency", t"the unit {client} depends on {server}")


def _file_of(location: str) -> str:
    return location.rpartition(":")[0]
