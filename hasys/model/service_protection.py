"""The facts about a running service, and the requests that ``hasys protect`` and ``hasys unprotect`` send to nodes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address


@dataclass(frozen=True, slots=True, order=True)
class Listener:
    """A socket on which a service waits for clients."""

    protocol: str
    """``tcp`` or ``udp``."""
    port: int
    host: str
    replies_from_own_address: bool = False
    """Whether this UDP socket ignores the destination of a request, so that the kernel picks the reply's source."""

    @property
    def is_loopback(self) -> bool:
        return ip_address(self.host).is_loopback

    @property
    def is_wildcard(self) -> bool:
        return ip_address(self.host).is_unspecified

    def __str__(self) -> str:
        return f"{self.port}/{self.protocol}"


@dataclass(frozen=True, slots=True)
class Account:
    """A user or a group that runs the service or owns its files."""

    name: str
    id: int
    primary_group: str = ""
    home: str = ""


@dataclass(frozen=True, slots=True)
class Prerequisites:
    """The things that another node needs to run a service, and that hasys does not replicate."""

    source: str
    """The node on which the service runs now."""
    unit: str
    packages: Mapping[str, str] = field(default_factory=dict)
    """The version of each package that provides the service."""
    libraries: tuple[str, ...] = ()
    """The other packages whose programs and libraries the service has loaded."""
    users: tuple[Account, ...] = ()
    groups: tuple[Account, ...] = ()
    identical_files: Mapping[str, str] = field(default_factory=dict)
    """The fingerprint of each file that must be the same on every node."""
    existing_paths: tuple[str, ...] = ()
    directories: tuple[str, ...] = ()
    """The directories that will be replicated, in which no other program may write outside the ``excluded`` paths."""
    excluded: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Findings:
    """The result of a check."""

    obstacles: tuple[str, ...] = ()
    """The reasons why the service cannot be protected yet, each with its fix."""
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class SingleFile:
    """A configuration file outside the replicated directories, with the fields of its ConfigFile resource."""

    path: str
    content: str
    owner: str
    group: str
    mode: str


@dataclass(frozen=True, slots=True)
class ServiceProfile:
    """The result of inspecting a running systemd service."""

    unit: str
    prerequisites: Prerequisites
    users: tuple[str, ...] = ()
    """The users that the service's processes run as."""
    listeners: tuple[Listener, ...] = ()
    config_directories: tuple[str, ...] = ()
    data_directories: tuple[str, ...] = ()
    excluded: tuple[str, ...] = ()
    """The paths within the directories that stay local to each node."""
    written_files: tuple[str, ...] = ()
    """The files in the data directories that the service has open for writing."""
    files: tuple[SingleFile, ...] = ()
    sockets: tuple[str, ...] = ()
    """The socket units that must start together with the service."""
    unsupervised_program: str = ""
    """The name of the service's process if systemd does not notice its exit, as with an init script."""
    is_enabled: bool = True
    start_seconds: int = 90
    stop_seconds: int = 90
    findings: Findings = Findings()

    @property
    def directories(self) -> tuple[str, ...]:
        return (*self.config_directories, *self.data_directories)

    @property
    def main_listener(self) -> Listener | None:
        """The socket that best shows whether clients are served: the lowest public port, preferably TCP."""
        return min((listener for listener in self.listeners if not listener.is_loopback), default=None)


@dataclass(frozen=True, slots=True)
class Takeover:
    """The request to stop a service on a node and to leave its starts to hasys."""

    unit: str
    sockets: tuple[str, ...] = ()
    directories: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Handback:
    """The request to return the services of a group to systemd.

    The nodes keep it on disk until it is carried out, because the group that it describes is deleted first.
    """

    group: str
    holder: str
    """The node that has the current data, and on which the services will run."""
    nodes: tuple[str, ...]
    units: tuple[str, ...] = ()
    directories: tuple[str, ...] = ()
    databases: tuple[str, ...] = ()
    """The ``cluster`` of each PostgreSQL resource."""
    enable: bool = True
    """Whether the services start at boot afterwards."""
