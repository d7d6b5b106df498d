"""node.yaml: who this node is, where the members are, which keys it holds. Written by ``hasys init``.

The file seeds; what may change in operation (timings, placement) is a replicated object instead.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from hasys.model.errors import Refused
from hasys.model.telemetry import TelemetryConfig
from hasys.model.timing import LEGACY_PROFILES, Timing

API_PORT, RAFT_PORT, LEASE_PORT = 7411, 7412, 7413
"""Default ports: gRPC API, consensus, lease datagrams (UDP). ``ADDR:PORT`` at init sets API; the others follow."""
HEALTH_PORT = 7415
"""Default port of the health endpoint, where node.yaml asks for it."""

SAFE, ARBITER, ALONE_ALLOWED = "safe", "arbiter", "alone-allowed"
POLICIES = (SAFE, ARBITER, ALONE_ALLOWED)
"""What two nodes without a third voter do when one does not hear the other: docs/two-nodes.md."""
TAKEOVER_POLICIES = (ARBITER, ALONE_ALLOWED)
"""Policies under which a node may take a group over without its peer."""
WATCHDOG_MODES = ("off", "auto", "required")
"""How a node uses the watchdog of its machine: not at all; if there is one; or never without (docs/fencing.md)."""
ROLES = ("Voter", "Witness", "Observer")
SMALL_CLUSTER_MEMBERS = 100
"""Most members that a node.yaml names, and of which each hears of everything."""
MAX_MEMBERS = 1_000
MAX_VOTERS = 9
"""More make every write slower and no failure more bearable."""
DNS_LABEL = re.compile(r"^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$")


def endpoint(address: str, port: int) -> str:
    """``10.0.0.1:7411`` or ``[fd00::1]:7411``."""
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


@dataclass(frozen=True, slots=True)
class Member:
    """One member of the cluster as others reach it."""

    name: str
    role: str
    addresses: tuple[str, ...]
    """One IP per network: first public, second heartbeat."""
    api_port: int = API_PORT
    raft_port: int = RAFT_PORT
    lease_port: int = LEASE_PORT
    site: str = ""
    """Where it stands; empty: the first one."""
    copies: bool = False
    """It copies the log to its site, and has no vote whatever its role."""

    @property
    def is_voter(self) -> bool:
        return self.role in ("Voter", "Witness") and not self.copies

    @property
    def has_store(self) -> bool:
        """It has a store."""
        return self.is_voter or self.copies

    @property
    def runs_groups(self) -> bool:
        return self.role != "Witness"

    @property
    def site_phrase(self) -> str:
        return f"at site {self.site}" if self.site else "at the first site"

    def check_update(self, updated: Member) -> None:
        """Of a member only the addresses change. Raises :class:`Refused`."""
        if self.role != updated.role:
            raise Refused(f"{self.name} is a {self.role}: remove it before it returns as a {updated.role}")
        if self.site != updated.site:
            raise Refused(f"{self.name} stands {self.site_phrase}: remove it before it returns {updated.site_phrase}")

    @property
    def api_endpoints(self) -> tuple[str, ...]:
        """Where its API is, one place per network."""
        return tuple(endpoint(address, self.api_port) for address in self.addresses)


@dataclass(frozen=True, slots=True)
class WatchdogConfig:
    """How the guard uses the machine's watchdog."""

    mode: str = "off"
    """One of :data:`WATCHDOG_MODES`."""
    device: Path = Path("/dev/watchdog")
    timeout: int = 10
    """Seconds without a pet until the machine is reset; the driver may grant another one."""
    driver: str = ""
    """Kernel module that the guard loads when there is no device: after a boot nobody else does."""


@dataclass(frozen=True, slots=True)
class LogConfig:
    """What this node's processes write about themselves."""

    format: str = "text"
    """``text``, or ``json``: one object per line."""
    max_bytes: int = 1 << 20
    """Bytes of one process's log file, of ``hasys node run``; then it is kept aside and begun anew."""
    keep: int = 1
    """Full files that are kept, of each process."""


@dataclass(frozen=True, slots=True)
class HealthConfig:
    """Where load balancers of others ask whether a group serves here."""

    address: str = ""
    """Empty: every address, also those that follow a group."""
    port: int = HEALTH_PORT


@dataclass(frozen=True, slots=True)
class EtcdConfig:
    """An etcd that keeps the state of the cluster."""

    servers: tuple[str, ...]
    """``host:port`` of each."""
    ca: Path
    certificate: Path
    key: Path
    space: str
    """What the keys of this cluster begin with."""


CONFIG_VARIABLE = "HASYS_NODE_CONFIG"
"""The environment variable in which an agent passes the path of its node.yaml to the commands of ``hasys run``."""


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """The checked content of node.yaml. Paths are absolute."""

    path: Path
    cluster: str
    cluster_id: str
    name: str
    members: tuple[Member, ...]
    profile: str
    ca: Path
    certificate: Path
    key: Path
    lease_secret: Path
    """Voters: the cluster's lease secret, from which each node's key is derived. Others: their own key alone."""
    node_secret: Path
    data_dir: Path
    run_dir: Path
    policy: str = ""
    """Two voters alone: what stands in for the third, one of :data:`POLICIES`. Empty: a majority decides."""
    arbiter: Path | None = None
    """Policy arbiter: the disk that both nodes write to."""
    common_start: CommonStart | None = None
    common_stop: NodeCommand | None = None
    """Run when this node is stopped in order, after its groups have gone."""
    watchdog: WatchdogConfig = WatchdogConfig()
    last_resort: bool = True
    """The machine ends itself when it can neither hear a leader nor let go of a disk."""
    log: LogConfig = LogConfig()
    telemetry: TelemetryConfig | None = None
    """What this node exports; None: nothing."""
    health: HealthConfig | None = None
    """None: nobody may ask."""
    reboot: NodeCommand | None = None
    """Run when a group that asks for it has failed over from here; None: this node never reboots itself."""
    timing: Timing | None = None
    """None: what the profile's name means alone."""
    etcd: EtcdConfig | None = None
    """None: the members keep the state themselves."""

    @property
    def me(self) -> Member:
        return self.member(self.name)

    def member(self, name: str) -> Member:
        """The member of that name; KeyError when there is none."""
        for m in self.members:
            if m.name == name:
                return m
        raise KeyError(name)

    @property
    def voters(self) -> tuple[Member, ...]:
        return tuple(m for m in self.members if m.is_voter)

    @property
    def stores(self) -> tuple[Member, ...]:
        """Those that keep the log."""
        return tuple(m for m in self.members if m.has_store)

    @property
    def instance(self) -> str:
        """Name of this node's run-time things (sockets, cgroups, kernel tables): several nodes can share a machine."""
        return f"{self.cluster}-{self.name}"

    @property
    def store_error_file(self) -> Path:
        """Why the store of this node cannot run, in one line, while that is so."""
        return self.run_dir / "store.trouble"

    @property
    def takeover_check_file(self) -> Path:
        """When it was last known here that no other site has taken over."""
        return self.run_dir / "store.alone"

    @property
    def guard_socket(self) -> Path:
        return self.run_dir / "guard.sock"

    @property
    def tokens_path(self) -> Path:
        """What this node may start alone (docs/two-nodes.md); outlives the machine's power."""
        return self.data_dir / "tokens"

    @property
    def quarantine_index(self) -> Path:
        """The directory that lists this node's quarantined data (:mod:`hasys.quarantine`)."""
        return self.data_dir / "quarantine"

    @property
    def crash_log_file(self) -> Path:
        """What the guard holds, for the time after a reset (hasys.guard.notes)."""
        return self.data_dir / "guard.notes"

    def seed_timing(self) -> Timing:
        """The timing that a new cluster starts with."""
        return self.timing or LEGACY_PROFILES[self.profile]


@dataclass(frozen=True, slots=True)
class CommonStart:
    """A command that this node runs once per boot before it gets any role. Durations in seconds."""

    command: tuple[str, ...]
    timeout: float = 300.0
    wait: float = 0.0
    """From its end until roles may begin."""
    continue_on_failure: bool = False
    """``onFailure: Continue``: roles may begin though it failed; else it is tried again, and the node stays unready."""


@dataclass(frozen=True, slots=True)
class NodeCommand:
    """A command of this node, and the seconds that it gets."""

    command: tuple[str, ...]
    timeout: float = 60.0
