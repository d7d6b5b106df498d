"""What a guard is made of: kernel, disk, network and time. Tests put fakes in."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from hasys.guard.arbiter import ArbiterWorker
from hasys.guard.duplicates import AddressProber
from hasys.guard.entries import Address
from hasys.guard.fence import LinuxMachine
from hasys.guard.filter import FarmFilter
from hasys.guard.gate import AddressFilter
from hasys.guard.loop import EventLoop
from hasys.guard.network import LeaseSockets
from hasys.guard.plan import StateFile
from hasys.guard.watchdog import WatchdogManager
from hasys.guard.worker import FileWriter
from hasys.lease.keeping import LeaseHolder
from hasys.netlink import RouteNetlink


@dataclass(frozen=True, slots=True)
class CrashLogFile:
    """Where the guard writes down what it holds, for the time after a reset, and what was found there."""

    writer: FileWriter
    boot: str
    """Of the machine that runs now."""
    previous: Mapping[str, Any]
    reset_by_watchdog: bool = False
    """The watchdog says that it caused this boot."""


@dataclass
class GuardDependencies:
    """What a guard is made of; tests put fakes in."""

    cluster: str
    node: str
    key: bytes
    version: str
    agent_grace: float
    """Seconds that the lease is kept without an agent."""
    clock: Callable[[], float]
    loop: EventLoop
    holder: LeaseHolder
    address_filter: AddressFilter | None
    """None: this machine cannot gate addresses; ``filter_error`` says why."""
    filter_error: str
    machine: LinuxMachine
    links: RouteNetlink
    state_file: StateFile
    sockets: LeaseSockets
    watchdog: WatchdogManager
    push: Callable[[Mapping[str, Any]], None]
    """Say something to the agent, if it is there."""
    farm_filter: FarmFilter | None = None
    """None: this machine cannot share an address."""
    token_writer: FileWriter | None = None
    """Two nodes without a third voter: where tokens outlive the machine's power."""
    prober: AddressProber | None = None
    """Two nodes without a third voter: finds a clone of this machine."""
    peer_addresses: Mapping[str, str] = field(default_factory=dict)
    """Own address -> the peer's address in the same network."""
    crash_log_file: CrashLogFile | None = None
    arbiter: ArbiterWorker | None = None
    """Policy arbiter."""
    reset_machine: Callable[[], None] | None = None
    """Ends this machine and returns at once; None: nothing does (hasys.guard.lastresort)."""
    save_filtered: Callable[[frozenset[Address]], None] = lambda addresses: None
    """For the first guard after a start of the machine: what must be gated before the network comes up."""
    save_lease_end: Callable[[float], None] = lambda until: None
    """For the next guard of this boot: until when this one had a lease."""
    node_problem: Callable[[], str] = lambda: ""
    """What else is wrong with this node and does not concern the guard: it says so in keep-alives."""
