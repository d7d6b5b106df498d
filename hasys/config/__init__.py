"""The contents of node.yaml: this node's identity, the members' addresses and the paths of its keys.

``hasys init`` writes the file. It holds bootstrap settings and those of one machine. Anything that the members share,
such as timings and placement, is a replicated object.
"""

import ipaddress
import math
import re
from collections.abc import Iterable
from pathlib import Path

from hasys.config.arbiter import ArbiterLocation
from hasys.config.policy_mode import MODE_FILE, Mode, StepNumber
from hasys.model.coded_messages import msg
from hasys.model.detection import Detection
from hasys.model.errors import Refused
from hasys.model.telemetry_config import TelemetryConfig
from hasys.model.timing import LEGACY_PROFILES, Timing
from hasys.model.value_class import value_class

API_PORT, RAFT_PORT, LEASE_PORT = 7411, 7412, 7413
"""The default ports of the gRPC API, consensus and the lease datagrams (UDP).

``ADDR:PORT`` at init sets the API port, and the other two follow it.
"""
HEALTH_PORT = 7415
"""The default port of the health endpoint, if node.yaml enables it."""

SAFE, GATEWAY, ARBITER, ALONE_ALLOWED = "safe", "gateway", "arbiter", "alone-allowed"
POLICIES = (SAFE, GATEWAY, ARBITER, ALONE_ALLOWED)
"""The policies for two nodes without a third voter that lose contact. See docs/guides/two-servers.md."""
TIEBREAKER_POLICIES = (GATEWAY, ARBITER)
"""The policies under which a Standby takes over only if the Active has acknowledged no write without it."""
TAKEOVER_POLICIES = (GATEWAY, ARBITER, ALONE_ALLOWED)
"""The policies under which a node may take over a group without its peer."""
WATCHDOG_MODES = ("off", "auto", "required")
"""How a node uses its machine's watchdog: never, if there is one, or as a requirement (docs/guides/platforms.md)."""
ROLES = ("Voter", "Witness", "Observer")
SMALL_CLUSTER_MEMBERS = 100
"""The maximum number of members in node.yaml. Up to this size, every member is notified of every change."""
MAX_MEMBERS = 1_000
MAX_VOTERS = 9
"""More voters would slow down every write without a useful gain in fault tolerance."""
DNS_LABEL = re.compile(r"^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\Z")


def endpoint(address: str, port: int) -> str:
    """Format an address and a port, as in ``10.0.0.1:7411`` or ``[fd00::1]:7411``."""
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


@value_class
class Member:
    """One member of the cluster, with the addresses at which the others reach it."""

    name: str
    role: str
    addresses: tuple[str, ...]
    """One IP address per network. The first is the public network, and the second the heartbeat network."""
    api_port: int = API_PORT
    raft_port: int = RAFT_PORT
    lease_port: int = LEASE_PORT
    site: str = ""
    """The member's site. Empty for the first site."""
    copies: bool = False
    """Whether the member replicates the log to its site without a vote, regardless of its role."""

    @property
    def is_voter(self) -> bool:
        return self.role in ("Voter", "Witness") and not self.copies

    @property
    def has_store(self) -> bool:
        """Whether the member runs a store and so has a replica of the log."""
        return self.is_voter or self.copies

    @property
    def runs_groups(self) -> bool:
        return self.role != "Witness"

    @property
    def site_description(self) -> str:
        return (
            msg("node_config.at_site", t"at site {self.site}")
            if self.site
            else msg("node_config.at_first_site", "at the first site")
        )

    def check_role_and_site_unchanged(self, updated: Member) -> None:
        """Raise :class:`Refused` if ``updated`` changes the role or the site. Only the addresses may change."""
        if self.role != updated.role:
            raise Refused(
                msg(
                    "node_config.role_change",
                    "cannot change the role of {node} from {role} to {new_role}; remove the member, then add it again",
                    node=self.name,
                    role=self.role,
                    new_role=updated.role,
                )
            )
        if self.site != updated.site:
            raise Refused(
                msg(
                    "node_config.site_change",
                    "{node} is {site}; remove it before adding it again {new_site}",
                    node=self.name,
                    site=self.site_description,
                    new_site=updated.site_description,
                )
            )

    @property
    def is_administration_server(self) -> bool:
        """Whether the member receives an administrator's certificate and the CA key when it joins."""
        return self.has_store and self.runs_groups

    @property
    def api_endpoints(self) -> tuple[str, ...]:
        """The endpoints of the member's API, one per network."""
        return tuple(endpoint(address, self.api_port) for address in self.addresses)


@value_class
class WatchdogConfig:
    """The settings with which the guard uses the machine's watchdog."""

    mode: str = "off"
    """One of :data:`WATCHDOG_MODES`."""
    device: Path = Path("/dev/watchdog")
    timeout: int = 10
    """The seconds without a keep-alive after which the machine is reset. The driver may choose a different value."""
    driver: str = ""
    """The kernel module that the guard loads if the device is missing, because nothing else loads it after a boot."""


def default_watchdog_timeout(ttl: float) -> int:
    """Return the seconds of a watchdog's timeout that node.yaml omits. ``ttl`` is the lease that node.yaml gives."""
    return max(WatchdogConfig().timeout, math.ceil(2 * ttl))


@value_class
class LogConfig:
    """The log settings of this node's processes."""

    format: str = "text"
    """Either ``text``, or ``json`` for one object per line."""
    max_bytes: int = 1 << 20
    """The size at which ``hasys node run`` rotates the log file of a process."""
    keep: int = 1
    """The number of rotated files kept per process."""


@value_class
class HealthEndpointConfig:
    """The endpoint at which external load balancers check whether a group serves on this node."""

    address: str = ""
    """If empty, listen on all addresses, including virtual IPs."""
    port: int = HEALTH_PORT


@value_class
class EtcdConfig:
    """The connection to an etcd that stores the state of the cluster."""

    servers: tuple[str, ...]
    """The servers, each as ``host:port``."""
    ca: Path
    certificate: Path
    key: Path
    space: str
    """The prefix of this cluster's keys."""


CONFIG_VARIABLE = "HASYS_NODE_CONFIG"
"""The variable in which an agent passes the path of its node.yaml to the commands of ``hasys node exec``."""


@value_class
class NodeConfig:
    """The validated contents of node.yaml. All paths are absolute."""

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
    """On a voter, the cluster's lease secret, from which each node's key is derived.

    Other nodes have only their own key.
    """
    node_secret: Path
    data_dir: Path
    run_dir: Path
    policy: str = ""
    """For two voters alone, the entry of :data:`POLICIES` that replaces the third vote.

    If empty, a majority decides.
    """
    arbiter: ArbiterLocation | None = None
    """Under the arbiter policy, the storage that both nodes write to."""
    router: str = ""
    """Under the gateway policy, the IPv4 address of the router through which both guards send their heartbeats."""
    changed_mode: Mode | None = None
    """The mode from :attr:`mode_file`, to which the fields above conform, or None if there is no such file."""
    replaced_policy: str = ""
    """With ``changed_mode``, the policy that node.yaml itself names."""
    policy_step: StepNumber = StepNumber()  # immutable
    """The step of a policy change with which the node entered that mode."""
    absent_voter: str = ""
    """If that step belongs to the last-node mode, the voter whose absence began it."""
    common_start: BootCommand | None = None
    common_stop: NodeCommand | None = None
    """The command that runs when this node shuts down gracefully, after its groups have left."""
    watchdog: WatchdogConfig = WatchdogConfig()
    last_resort: bool = True
    """Whether the machine resets itself when it can neither reach a leader nor release a disk."""
    auto_restart: bool = True
    """Whether a process that has crashed or was killed is restarted. The guard always is."""
    log: LogConfig = LogConfig()
    telemetry: TelemetryConfig | None = None
    """The telemetry that this node exports, or None."""
    health: HealthEndpointConfig | None = None
    """The health endpoint, or None if it is disabled."""
    reboot: NodeCommand | None = None
    """The command that runs after a group with ``rebootFailedNode`` has failed over from here.

    None disables reboots.
    """
    timing: Timing | None = None
    """The timing values, or None to use those that the profile's name implies."""
    detection: Detection | None = None
    """The setting from which ``hasys init`` derived ``timing``. It is only copied to a new Cluster object."""
    etcd: EtcdConfig | None = None
    """The etcd that stores the state, or None if the members store it themselves."""

    @property
    def mode(self) -> Mode:
        """The rules that this node followed when its settings were loaded."""
        return self.changed_mode or Mode(self.policy)

    @property
    def initial_policy(self) -> str:
        """The policy of the cluster for as long as its state records no change."""
        return self.policy if self.changed_mode is None else self.replaced_policy

    @property
    def mode_file(self) -> Path:
        """The file that overrides the policy in node.yaml after a change (:mod:`hasys.config.policy_mode_file`)."""
        return self.data_dir / MODE_FILE

    @property
    def me(self) -> Member:
        return self.member(self.name)

    def member(self, name: str) -> Member:
        """Return the member with this name. Raise ``KeyError`` if there is none."""
        for m in self.members:
            if m.name == name:
                return m
        raise KeyError(name)

    @property
    def voters(self) -> tuple[Member, ...]:
        return tuple(m for m in self.members if m.is_voter)

    @property
    def store_members(self) -> tuple[Member, ...]:
        """The members that run a store."""
        return tuple(m for m in self.members if m.has_store)

    @property
    def instance(self) -> str:
        """The name of this node's sockets, cgroups and nftables tables. It lets several nodes share one machine."""
        return f"{self.cluster}-{self.name}"

    @property
    def restore_remedy_file(self) -> Path:
        """The file with the command that continues a restore which has stopped this member."""
        return self.data_dir / "unfinished-restore"

    @property
    def store_error_file(self) -> Path:
        """The file that says in one line why this node's store cannot run. It exists only while that is the case."""
        return self.run_dir / "store.trouble"

    @property
    def takeover_check_file(self) -> Path:
        """The file that records when this node last confirmed that no other site has taken over."""
        return self.run_dir / "store.alone"

    @property
    def guard_socket(self) -> Path:
        return self.run_dir / "guard.sock"

    @property
    def ownership_tokens_path(self) -> Path:
        """The path of this node's ownership tokens (docs/guides/two-servers.md), which must survive a power loss."""
        return self.data_dir / "tokens"

    @property
    def standalone_marker(self) -> Path:
        """The file that exists while systemd runs this node's groups without hasys.

        It is not in the data directory, whose failure may be the reason for that.
        """
        return self.path.with_name("standalone")

    @property
    def replaced_marker(self) -> Path:
        """The file that exists once this node has learned that its peer replaced it with another machine."""
        return self.data_dir / "replaced"

    @property
    def object_cache_file(self) -> Path:
        """The agent's copy of the stored objects (:mod:`hasys.reconciler.cluster.persistent_object_cache`)."""
        return self.data_dir / "last-known"

    @property
    def event_outbox_file(self) -> Path:
        """The events that this node has yet to commit (:mod:`hasys.reconciler.cluster.event_outbox`)."""
        return self.data_dir / "uncommitted-events"

    @property
    def quarantine_index_dir(self) -> Path:
        """The directory that lists this node's quarantined data (:mod:`hasys.config.state.quarantine`)."""
        return self.data_dir / "quarantine"

    @property
    def crash_log_file(self) -> Path:
        """The file in which the guard records what it holds, for use after a reset (hasys.guard.crash_log)."""
        return self.data_dir / "guard.notes"

    @property
    def policy_ttl(self) -> float:
        """The TTL from which this node derives the lifetime of an arbiter's lock and the time of a takeover."""
        return self.mode.ttl or self.initial_cluster_timing().ttl

    def initial_cluster_timing(self) -> Timing:
        """Return the timing that a new cluster starts with."""
        return self.timing or LEGACY_PROFILES[self.profile]


@value_class
class BootCommand:
    """A command that this node runs once per boot before it takes any role. Durations are in seconds."""

    command: tuple[str, ...]
    timeout: float = 300.0
    wait: float = 0.0
    """The delay between the end of the command and the first role."""
    continue_on_failure: bool = False
    """Whether roles may start although the command failed (``onFailure: Continue``).

    Otherwise the command is retried, and the node is not ready until it succeeds.
    """


@value_class
class NodeCommand:
    """A command configured in node.yaml, with its timeout in seconds."""

    command: tuple[str, ...]
    timeout: float = 60.0


def router_address_error(router: str, members: Iterable[Member]) -> str:
    """Return why ``router`` cannot be the router of these members under the gateway policy, or ""."""
    try:
        address = ipaddress.IPv4Address(router)
    except ValueError:
        return msg("router.not_ipv4", t"{router!r} is not an IPv4 address, such as 10.0.0.254")
    if address.is_loopback or address.is_multicast or address.is_unspecified or address.is_reserved:
        return msg("router.not_unicast", t"{router} cannot be the address of a router")
    for member in members:
        if router in member.addresses:
            return msg(
                "router.is_member",
                "{router} belongs to {node}; specify a third device",
                router=router,
                node=member.name,
            )
        if all(":" in own for own in member.addresses):
            return msg(
                "router.member_without_ipv4",
                "{node} has no IPv4 address; add its address in the router's subnet",
                node=member.name,
            )
    return ""
