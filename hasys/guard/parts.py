"""What a guard is made of: kernel, disk, network and time. Tests put fakes in."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from hasys.guard.arbiter import Rounds
from hasys.guard.duplicates import Prober
from hasys.guard.entries import Address
from hasys.guard.fence import LinuxMachine
from hasys.guard.filter import Filter
from hasys.guard.gate import Gate
from hasys.guard.loop import Loop
from hasys.guard.network import Network
from hasys.guard.plan import PlanFile
from hasys.guard.watchdog import WatchdogKeeper
from hasys.guard.worker import Writer
from hasys.lease.keeping import Keeper
from hasys.netlink import Route


@dataclass(frozen=True, slots=True)
class Notebook:
    """Where the guard writes down what it holds, for the time after a reset, and what was found there."""

    disk: Writer
    boot: str
    """Of the machine that runs now."""
    found: Mapping[str, Any]
    barked: bool = False
    """The watchdog says that it caused this boot."""


@dataclass
class Parts:
    """What a guard is made of; tests put fakes in."""

    cluster: str
    node: str
    key: bytes
    version: str
    agent_grace: float
    """Seconds that the lease is kept without an agent."""
    clock: Callable[[], float]
    loop: Loop
    keeper: Keeper
    gate: Gate | None
    """None: this machine cannot gate addresses; ``gateless`` says why."""
    gateless: str
    machine: LinuxMachine
    links: Route
    store: PlanFile
    network: Network
    watchdog: WatchdogKeeper
    push: Callable[[Mapping[str, Any]], None]
    """Say something to the agent, if it is there."""
    filter: Filter | None = None
    """None: this machine cannot share an address."""
    tokens: Writer | None = None
    """Two nodes without a third voter: where tokens outlive the machine's power."""
    prober: Prober | None = None
    """Two nodes without a third voter: finds a clone of this machine."""
    peer_addresses: Mapping[str, str] = field(default_factory=dict)
    """Own address -> the peer's address in the same network."""
    notes: Notebook | None = None
    arbiter: Rounds | None = None
    """Policy arbiter."""
    end_machine: Callable[[], None] | None = None
    """Ends this machine and returns at once; None: nothing does (hasys.guard.lastresort)."""
    keep_gated: Callable[[frozenset[Address]], None] = lambda addresses: None
    """For the first guard after a start of the machine: what must be gated before the network comes up."""
    note_lease: Callable[[float], None] = lambda until: None
    """For the next guard of this boot: until when this one had a lease."""
    note: Callable[[], str] = lambda: ""
    """What else is wrong with this node and does not concern the guard: it says so in keep-alives."""
