"""The guard's dependencies on the kernel, the disk, the network and the clock. Tests replace them with fakes."""

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from hasys.config import NodeConfig
from hasys.guard.address_filter import AddressFilter
from hasys.guard.arbiter_disk import ArbiterWorker
from hasys.guard.clone_detection import AddressProber
from hasys.guard.disk_probe import DiskProbe
from hasys.guard.event_loop import EventLoop
from hasys.guard.farm.packet_filter_base import FarmFilter
from hasys.guard.fence import LinuxMachine
from hasys.guard.fence_plan_entries import Address
from hasys.guard.gateway import GatewayDependencies
from hasys.guard.lease_sockets import LeaseSockets
from hasys.guard.service_report import ServiceReport
from hasys.guard.state_file import StateFile
from hasys.guard.watchdog import WatchdogManager
from hasys.guard.worker_thread import FileWriter
from hasys.lease.holder import LeaseHolder
from hasys.linux.netlink import RouteNetlink
from hasys.model.errors import Refused
from hasys.model.value_class import value_class


@value_class
class CrashLogFile:
    """The writer of the crash log, and the content that the log had when this guard started."""

    writer: FileWriter
    boot: str
    """The ID of the machine's current boot."""
    previous: Mapping[str, Any]
    reset_by_watchdog: bool = False
    """Whether the watchdog reports that it caused this boot."""


class PolicySource(Protocol):
    """The guard's access to the mode that the agent has saved (docs/development/architecture/pairs.md)."""

    config: NodeConfig
    """The settings with the mode that the guard follows."""

    def load(self, on_loaded: Callable[[NodeConfig | Refused], None]) -> None:
        """Read the node's settings without blocking, and pass them or the error to the callback."""

    def provide(self, deps: GuardDependencies, config: NodeConfig) -> None:
        """Put the dependencies of the policy in ``config`` into ``deps``, and discard the files of other policies."""

    @property
    def obstacle(self) -> str:
        """Which file of another policy has not been removed yet, or ""."""


@dataclass
class GuardDependencies:
    """Everything that a guard needs from its environment."""

    cluster: str
    node: str
    key: bytes
    version: str
    agent_grace: float
    """The seconds for which groups stay held without an agent."""
    clock: Callable[[], float]
    loop: EventLoop
    holder: LeaseHolder
    address_filter: AddressFilter | None
    """None if this machine cannot filter addresses. ``filter_error`` then says why."""
    filter_error: str
    machine: LinuxMachine
    links: RouteNetlink
    state_file: StateFile
    sockets: LeaseSockets
    watchdog: WatchdogManager
    push: Callable[[Mapping[str, Any]], None]
    """Sends an event to the agent if it is connected."""
    farm_filter: FarmFilter | None = None
    """None if this machine cannot serve a farm's address."""
    token_writer: FileWriter | None = None
    """Writes the ownership tokens to disk so that they survive a power failure (two nodes without a third voter)."""
    prober: AddressProber | None = None
    """Detects a clone of this machine (two nodes without a third voter)."""
    cold_start_prober: AddressProber | None = None
    """Detects a server in standalone mode. Each prober receives the answers to its own probes."""
    witnesses: Collection[str] = ()
    peer_addresses: Mapping[str, str] = field(default_factory=dict)
    """Maps each address of this node to the peer's address in the same network."""
    outside_pair: Collection[str] = ()
    """The voters that get no group in the last-node mode: a witness, and the absent one."""
    key_generation: int = 0
    """The key generation to which ``key`` is bound (:mod:`hasys.guard.key_generation_watcher`)."""
    crash_log_file: CrashLogFile | None = None
    arbiter: ArbiterWorker | None = None
    """The worker for the arbiter disk (``arbiter`` policy only)."""
    gateway: GatewayDependencies | None = None
    """The router link and the sole-owner records (``gateway`` policy only)."""
    policy_source: PolicySource | None = None
    """Provides the next mode of a policy change, and the dependencies that belong to a policy."""
    reset_machine: Callable[[], None] | None = None
    """Starts a reset of this machine and returns immediately, or None if disabled (:mod:`hasys.guard.emergency_reset`).
    """
    save_filtered: Callable[[frozenset[Address]], None] = lambda addresses: None
    """Saves the addresses that the first guard after a reboot must filter before the network comes up."""
    save_lease_end: Callable[[float], None] = lambda until: None
    """Saves the end of the lease for the next guard of this boot."""
    node_problem: Callable[[], str] = lambda: ""
    """Returns any problem of this node that does not affect the guard. Keep-alives report it."""
    find_remote_lock: Callable[[Collection[str], Callable[[str], None]], None] = lambda cgroups, on_done: on_done("")
    """Runs :func:`hasys.guard.remote_locks.find_remote_lock` for the processes of cgroups without blocking."""
    find_reachable_lock: Callable[[Collection[str], Callable[[str], None]], None] = lambda cgroups, done: done("")
    """The same for :func:`hasys.guard.remote_locks.find_reachable_lock`."""
    release_remote_locks: Callable[[Collection[str], Callable[[str], None]], None] = lambda cgroups, done: done("")
    """Resets the TCP connections of cgroups to other machines, and then works like :attr:`find_remote_lock`."""
    disk_probe: DiskProbe | None = None
    read_service_report: Callable[[], ServiceReport] = ServiceReport
    kill_store: Callable[[], None] = lambda: None
    """Kills this node's store, which its supervisor then restarts."""
    agent_restart_announced_at: Callable[[], float] = lambda: -math.inf
    """Returns when a restart of the agent was last announced (:mod:`hasys.guard.agent_restart`)."""
    agent_stop_announced_at: Callable[[], float] = lambda: -math.inf
    log: Callable[[str], None] = lambda line: None
    """Writes a line to the log without waiting for it."""
