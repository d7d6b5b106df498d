"""The facts about a running service, and the requests that ``hasys protect`` and ``hasys unprotect`` send to nodes."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address

from hasys.model.coded_messages import concat

BOOT_UNITS_LABEL = "boot-units"
"""The label of a SystemdUnit that lists its :attr:`UnitProfile.boot_units`, separated by spaces."""
FSTAB_LABEL = "from-fstab"
"""The label of a SharedDisk whose mount ``hasys protect`` has taken from /etc/fstab."""
LINKS_LABEL = "links"
"""The label of such a disk that lists, as shell words, the symbolic links that lead the service to its disks."""
DATA_LINKS_LABEL = "data-links"
"""The label of a group's first data directory that has its :attr:`ServiceProfile.data_links`, as JSON."""
GENERATED_UNITS_DIR = "/var/lib/hasys-generated-units"
"""The records of how each program was started before it got a generated unit."""
FIRST_LOGIN_ID = 1000
"""Lower IDs belong to system accounts."""
_LATER = {"omit_empty": True}
"""Marks a field that earlier versions do not have, and that is sent only if it is set."""


@dataclass(frozen=True, slots=True, order=True)
class Listener:
    """A socket on which a service waits for clients."""

    protocol: str
    """``tcp`` or ``udp``."""
    port: int
    host: str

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
    shell: str = field(default="", metadata=_LATER)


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
    other_units: tuple[str, ...] = field(default=(), metadata=_LATER)
    """The further units of an application."""

    @property
    def units(self) -> tuple[str, ...]:
        return (self.unit, *self.other_units)


@dataclass(frozen=True, slots=True)
class Fix:
    """A shell command that removes an obstacle. It only adds something, so it is safe to run without reading more."""

    command: str
    node: str = field(default="", metadata=_LATER)
    """Where to run it. A node leaves this empty in its own reply."""


@dataclass(frozen=True, slots=True)
class Findings:
    """The result of a check."""

    obstacles: tuple[str, ...] = ()
    """The reasons why the service cannot be protected yet, each with its fix."""
    warnings: tuple[str, ...] = ()
    fixes: tuple[Fix, ...] = field(default=(), metadata=_LATER)
    """The commands that add the missing accounts and packages, in the order in which they must run."""

    def __add__(self, other: Findings) -> Findings:
        return Findings(self.obstacles + other.obstacles, self.warnings + other.warnings, self.fixes + other.fixes)

    def on_node(self, node: str) -> Findings:
        """Return a node's reply with the name of that node in each line and each fix."""
        return Findings(
            tuple(concat(node, ": ", line) for line in self.obstacles),
            tuple(concat(node, ": ", line) for line in self.warnings),
            tuple(Fix(fix.command, node) for fix in self.fixes),
        )


@dataclass(frozen=True, slots=True)
class SingleFile:
    """A configuration file outside the replicated directories, with the fields of its ConfigFile resource."""

    path: str
    content: str
    owner: str
    group: str
    mode: str


@dataclass(frozen=True, slots=True)
class DataDisk:
    """A file system on a disk that all nodes reach, with the fields of its SharedDisk resource."""

    device: str
    mount_point: str
    fs_type: str
    options: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class DiskView:
    """What another node finds at the device path and the mount point of a :class:`DataDisk`."""

    identity: str
    """The WWIDs and the size of the device, or "" if it is missing or has no WWID."""
    is_in_use: bool
    obstacle: str


@dataclass(frozen=True, slots=True)
class UnitProfile:
    """One running service of an application."""

    unit: str
    reason: str = ""
    """Why the unit belongs to the application."""
    after: tuple[str, ...] = ()
    """The units of the application that must start first."""
    listeners: tuple[Listener, ...] = ()
    local_endpoint: str = ""
    """The Unix socket, or the ``HOST:PORT``, at which the other units reach this one."""
    check_command: tuple[str, ...] = ()
    """The command that checks the service, if a plain connection is not suitable."""
    sockets: tuple[str, ...] = ()
    unsupervised_program: str = ""
    boot_units: tuple[str, ...] = ()
    """Those of the unit, its socket units and its wrapper units that are enabled, other than by a generator."""
    runs_in: tuple[str, ...] = ()
    """The cgroups of its containers."""
    restart: str = "always"
    """Its ``Restart=`` setting."""
    restart_seconds: int = 1
    """The pause after which systemd would restart it."""
    reports_readiness: bool = False
    """Whether it accepts clients as soon as ``systemctl start`` returns."""
    start_seconds: int = 90
    stop_seconds: int = 90
    engine: str = field(default="", metadata=_LATER)
    """The kind of database that it runs, such as ``postgresql``, or ""."""

    @property
    def main_listener(self) -> Listener | None:
        """The lowest public port, preferably TCP."""
        return min((listener for listener in self.listeners if not listener.is_loopback), default=None)


@dataclass(frozen=True, slots=True)
class ServiceProfile:
    """The result of inspecting a running systemd service, or an application that consists of several.

    For an application, ``unit``, ``listeners`` and the other settings of a unit describe the one that clients connect
    to. The users, paths, prerequisites and findings cover all units.
    """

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
    parts: tuple[UnitProfile, ...] = ()
    """All units of an application in start order. A lone service has none."""
    linked_units: tuple[str, ...] = ()
    """The units of other groups that belong with these."""
    engine: str = field(default="", metadata=_LATER)
    """As in :class:`UnitProfile`."""
    disks: tuple[DataDisk, ...] = field(default=(), metadata=_LATER)
    """The shared disks. The directories and files on them are not listed."""
    data_links: Mapping[str, str] = field(default_factory=dict, metadata=_LATER)
    """The target of each symbolic link through which the service reaches its data. Each Standby needs them."""
    aliases: tuple[str, ...] = field(default=(), metadata=_LATER)
    """The paths that the service reaches through a symbolic link. With ``disks``, only the links that lead to one."""

    @property
    def units(self) -> tuple[str, ...]:
        """The names of all units in start order."""
        return tuple(part.unit for part in self.parts) or (self.unit,)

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
    boot_units: tuple[str, ...] = field(default=(), metadata=_LATER)
    """The units that may be disabled if they would still start the service at boot."""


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
    boot_units: Mapping[str, tuple[str, ...]] = field(default_factory=dict, metadata=_LATER)
    """For each unit of an application, the units that were enabled before. It takes precedence over ``enable``."""
    guests: Mapping[str, str] = field(default_factory=dict, metadata=_LATER)
    """The directory of each libvirt guest."""
    disks: tuple[DataDisk, ...] = field(default=(), metadata=_LATER)
    """The shared disks that return to the holder's /etc/fstab."""
