"""Fakes for running a guard without a kernel.

Time is virtual, the address filter and the machine are in-memory sets, and the test issues the leader's grants.
"""

import errno
import heapq
import itertools
import json
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import ExitStack
from dataclasses import replace
from typing import Any

from hasys.config import WatchdogConfig
from hasys.guard import undelivered_reports
from hasys.guard.address_filter import AddressFilter, FilterError, FilterStats
from hasys.guard.core import Guard
from hasys.guard.event_loop import EventLoop
from hasys.guard.fence import ReleaseProgress
from hasys.guard.fence_plan_entries import MountEntry, SharedAddressEntry
from hasys.guard.gateway import GatewayDependencies
from hasys.guard.injected_dependencies import ArbiterWorker, CrashLogFile, FileWriter, GuardDependencies
from hasys.guard.protocol import StoreEndpoint
from hasys.guard.state_file import AgentProcess, PersistentState
from hasys.guard.undelivered_reports import Report
from hasys.guard.watchdog import WatchdogManager
from hasys.lease import connectivity_probe, gateway_wire
from hasys.lease.connectivity_probe import ProbeRequest
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_state import HolderState, PlannedGroup
from hasys.lease.wire import Grant, KeepAlive, decode, encode
from hasys.linux.netlink import Link
from hasys.model.timing import PROFILES

KEY = bytes(32)
TIMING = PROFILES["default"]


class VirtualLoop(EventLoop):
    """An event loop that has only timers, which :meth:`advance` runs."""

    def __init__(self) -> None:
        self.time = 100.0
        super().__init__(lambda: self.time)
        self._epoll.close()

    def advance(self, seconds: float) -> None:
        """Advance the clock by ``seconds`` and run the timers that become due, in order."""
        end = self.time + seconds
        while self._timers and self._timers[0][0] <= end:
            _, _, timer = heapq.heappop(self._timers)
            self.time = max(self.time, timer.when)
            if timer.callback is not None:
                timer.callback()
        self.time = end


class FakeAddressFilter(AddressFilter):
    """An address filter that records which addresses are held and until when, and fails on demand."""

    def __init__(self) -> None:
        self.table = "fake"
        self.stats = FilterStats()
        self.filtered = frozenset()
        self.held = {}
        self.address_interfaces = self.other_interfaces = frozenset()
        self.until: dict[str, float] = {}
        self.next_error: FilterError | None = None
        """The error that the next ``hold`` raises or the next ``extend`` returns."""
        self.broken = False
        self.intact_result = True
        self._installed_listing = ""

    def install(
        self,
        address_interfaces: Collection[str],
        other_interfaces: Collection[str],
        addresses: Collection[str],
        *,
        recreate: bool = False,
    ) -> None:
        if self.broken:
            raise FilterError("gate: no memory")
        self.address_interfaces, self.other_interfaces, self.filtered = (
            frozenset(address_interfaces),
            frozenset(other_interfaces),
            frozenset(addresses),
        )
        self._installed_listing = "yes"

    def is_intact(self) -> bool:
        return self.intact_result

    def repair(
        self, address_interfaces: Collection[str], other_interfaces: Collection[str], detected_at: float
    ) -> None:
        if self.broken:
            self.held = {}
        self.install(address_interfaces, other_interfaces, self.filtered)
        self.stats.reinstalled += 1
        self.intact_result = True

    def hold(
        self,
        group: str,
        addresses: Collection[str],
        until: float,
        *,
        relays: bool = False,
        before_filtering: bool = False,
    ) -> None:
        self._raise_next_error()
        assert before_filtering or frozenset(addresses) <= self.filtered
        self.held[group], self.until[group] = frozenset(addresses), until

    def extend(self, until: Mapping[str, float]) -> dict[str, FilterError]:
        extensions = {g: t for g, t in until.items() if g in self.held}
        try:
            self._raise_next_error()
        except FilterError as e:
            return dict.fromkeys(extensions, e)
        self.until.update(extensions)
        return {}

    def drop(self, groups: Collection[str]) -> None:
        for group in groups:
            self.held.pop(group, None)

    def block(self, group: str, addresses: Iterable[str]) -> None:
        blocked = frozenset(addresses)
        self.held = {g: live - blocked for g, live in self.held.items()}

    def _raise_next_error(self) -> None:
        error, self.next_error = self.next_error, None
        if error is not None:
            raise error


class FakeFarmFilter:
    """A farm filter that records the open buckets, fails on demand, and can simulate an external flush."""

    def __init__(self) -> None:
        self.shared: dict[str, frozenset[SharedAddressEntry]] = {}
        self.open: dict[str, tuple[int, int]] = {}
        self.draining = 0
        """The buckets that were handed to other nodes and still have client connections here."""
        self.failing = self.flushed = False
        self.repairs = 0

    def install(self, shared: Mapping[str, Collection[SharedAddressEntry]]) -> None:
        self._raise_if_failing()
        self.shared = {group: frozenset(entries) for group, entries in shared.items()}
        self.open = {group: self.open.get(group, (0, 0)) for group in shared}

    def set_buckets(self, group: str, owned: int, exclusive: int) -> None:
        self._raise_if_failing()
        if self.flushed:
            raise FilterError("filter: no such table")
        assert group in self.shared
        assert exclusive & ~owned == 0
        self.open[group] = owned, exclusive

    def open_buckets(self, group: str) -> int:
        return self.open[group][0]

    def draining_buckets(self, group: str) -> int:
        return self.draining

    def repair(self) -> bool:
        self._raise_if_failing()
        if self.flushed:
            self.flushed, self.open = False, dict.fromkeys(self.shared, (0, 0))
            self.repairs += 1
            return True
        return False

    def _raise_if_failing(self) -> None:
        if self.failing:
            raise FilterError("filter: no memory")


class FakeMachine:
    """A machine that tracks which addresses, processes and mounts exist, and how often the agent was killed."""

    def __init__(self) -> None:
        self.existing: set[str] = set()
        """The addresses on interfaces, the populated cgroups and the mount points."""
        self.unkillable: set[str] = set()
        self.agent_running = True
        self.agents_killed = 0
        self.has_freezer = True
        self.frozen: set[str] = set()
        self.without_network: set[str] = set()

    def kill_agent(self, agent: AgentProcess) -> None:
        self.agents_killed += 1
        self.agent_running = False

    def is_agent_alive(self, agent: AgentProcess) -> bool:
        return self.agent_running

    def remove_addresses(self, addresses: Iterable[str], interface: str = "") -> None:
        self.existing -= set(addresses)

    def present_addresses(self, addresses: Iterable[str], interface: str = "") -> list[str]:
        return sorted(set(addresses) & self.existing)

    def kill_cgroup(self, path: str) -> None:
        if path not in self.unkillable:
            self.existing.discard(path)

    def can_freeze(self, paths: Iterable[str]) -> bool:
        return self.has_freezer

    def freeze_cgroup(self, path: str) -> list[str]:
        changed = [] if path in self.frozen else [path]
        self.frozen.add(path)
        return changed

    def thaw_cgroup(self, path: str) -> None:
        self.frozen.discard(path)

    def block_network(self, paths: Iterable[str]) -> ExitStack:
        blocked, firewall = set(paths), ExitStack()
        self.without_network |= blocked
        firewall.callback(self.without_network.difference_update, blocked)
        return firewall

    def has_unfrozen_processes(self, path: str) -> bool:
        return path in self.existing - self.frozen

    def has_program(self, path: str) -> bool:
        return path in self.existing

    def has_live_processes(self, path: str, *, ignore_exiting: bool = False) -> bool:
        return path in self.existing

    def hung_processes(self, path: str) -> list[str]:
        return []

    def release_disk(self, entry: MountEntry) -> ReleaseProgress:
        if entry.path not in self.unkillable:
            self.existing.discard(entry.path)
        return ReleaseProgress(entry.path not in self.existing, f"n1 still uses {entry.device}")

    def is_disk_in_use(self, entry: MountEntry) -> bool:
        return entry.path in self.existing


class FakeStateFile:
    """An in-memory state file whose disk can be full."""

    def __init__(self) -> None:
        self.saved = PersistentState()
        self.full = False

    def save(self, state: PersistentState) -> None:
        if self.full:
            raise OSError(28, "No space left on device")
        self.saved = state


class FakeLinks:
    """A fixed list of network interfaces, one of which is a bridge port."""

    def __init__(self) -> None:
        self.interfaces = [
            Link("lo", 1, b"", True, True),
            Link("eth0", 2, b"", True, True),
            Link("eth1", 3, b"", True, True),
            Link("port0", 4, b"", True, True, enslaved=True),
        ]

    def links(self) -> list[Link]:
        return self.interfaces


class FakeLeaseSockets:
    """Lease sockets that record every keep-alive and probe instead of sending it."""

    def __init__(self) -> None:
        self.sent: list[KeepAlive] = []
        self.recipients: list[tuple[str, ...]] = []
        """The stores to which each keep-alive was sent."""
        self.used_all_networks: list[bool] = []
        """Whether each keep-alive was sent on all networks."""
        self.stores: tuple[StoreEndpoint, ...] = ()
        self.probes: dict[tuple[str, int], list[ProbeRequest]] = {}
        """The probes sent on each path, keyed by store name and network. The test decides which paths exist."""

    def set_stores(self, stores: Iterable[StoreEndpoint]) -> None:
        self.stores = tuple(stores)

    def paths(self) -> Collection[tuple[str, int]]:
        return self.probes.keys()

    def send_on_path(self, store: str, network: int, datagram: bytes) -> None:
        request = connectivity_probe.decode(datagram, "demo", lambda _: KEY)
        assert isinstance(request, ProbeRequest)
        assert len(datagram) >= self.max_payload(store, network) * request.path.large
        self.probes[store, network].append(request)

    def max_payload(self, store: str, network: int) -> int:
        return 1472

    def send(self, stores: Iterable[str], datagram: bytes, now: float, *, all_networks: bool = True) -> None:
        if datagram.startswith(gateway_wire.MAGIC):
            return
        message = decode(datagram, "demo", lambda _: KEY)
        assert isinstance(message, KeepAlive)
        self.sent.append(message)
        self.recipients.append(tuple(stores))
        self.used_all_networks.append(all_networks)


class FakeWatchdog:
    """A watchdog device that records when it was petted, so that a test can tell when it would reset the machine.

    It pets itself whenever the kernel's does (``drivers/watchdog/watchdog_dev.c``): when it is started, when its
    timeout is set, and when its last descriptor is closed without the magic character.
    """

    FD = 7

    def __init__(self, clock: Callable[[], float], *, present: bool = True, stoppable: bool = True) -> None:
        self.timeout, self.stoppable, self.identity = 60.0, stoppable, "Software Watchdog"
        self.clock = clock
        self.present, self.armed = present, False
        self.opened, self.supervisor_has_fd = False, False
        """``supervisor_has_fd`` is true while the process that started the guard also has a descriptor."""
        self.fixed_timeout: float | None = None
        """The only timeout that the driver supports, if the timeout cannot be set."""
        self.pets: list[float] = []
        self._magic_written = False

    def open(self, settings: WatchdogConfig, inherited_fd: int | None = None, *, held: bool = False) -> FakeWatchdog:
        if not self.present or settings.device.name not in ("watchdog", "watchdog0"):
            raise FileNotFoundError(2, "No such file or directory")
        assert inherited_fd in (None, self.FD)
        if inherited_fd is None:
            if self.opened or self.supervisor_has_fd:
                raise OSError(errno.EBUSY, "Device or resource busy")
            if not self.armed:
                self.pets.append(self.clock())
        self.opened = self.armed = True
        if self.timeout != settings.timeout and not (inherited_fd and held):
            self.timeout = self.fixed_timeout or float(settings.timeout)
            self.pets.append(self.clock())
        return self

    def set_timeout(self, seconds: int) -> None:
        self.timeout = self.fixed_timeout or float(seconds)
        self.pets.append(self.clock())

    def fileno(self) -> int:
        return self.FD

    def pet(self) -> None:
        if not self.present:
            raise OSError(19, "No such device")
        self.pets.append(self.clock())
        self._magic_written = False

    def close(self) -> None:
        self.opened = False
        self._on_fd_closed()

    def disarm(self) -> None:
        self.pet()
        self._magic_written = True
        self.close()

    def close_supervisor_fd(self) -> None:
        """Close the descriptor of the process that started the guard."""
        self.supervisor_has_fd = False
        self._on_fd_closed()

    def _on_fd_closed(self) -> None:
        if self.opened or self.supervisor_has_fd:
            return
        if self._magic_written and self.stoppable:
            self.armed = False
        else:
            self.pets.append(self.clock())

    @property
    def resets_at(self) -> float:
        """The time at which the watchdog resets the machine."""
        return self.pets[-1] + self.timeout


class FakeFileWriter(FileWriter):
    """An in-memory file for the guard's crash log. A write completes immediately, hangs or fails."""

    def __init__(self, *, hangs: bool = False) -> None:
        self.content: Mapping[str, Any] = {}
        self.hangs = hangs
        self.error: OSError | None = None

    def crash_log_file(self, boot: str, *, reset_by_watchdog: bool = False) -> CrashLogFile:
        """Return the crash log file that a guard finds in the machine's boot ``boot``."""
        return CrashLogFile(self, boot, json.loads(json.dumps(self.content)), reset_by_watchdog)

    def submit(self, request: Mapping[str, Any], on_done: Callable[[OSError | None], None]) -> None:
        if self.hangs:
            return
        if self.error is None:
            self.content = dict(request)
        on_done(self.error)


class GuardHarness:
    """A guard with fakes for all its dependencies."""

    def __init__(
        self,
        state: PersistentState | None = None,
        remaining: Mapping[str, float] | None = None,
        *,
        disk: FileWriter | None = None,
        tokens: Mapping[str, int] | None = None,
        watchdog: FakeWatchdog | None = None,
        inherited_fd: int | None = None,
        mode: str = "off",
        crash_log_file: CrashLogFile | None = None,
        policy: str = "safe",
        arbiter: ArbiterWorker | None = None,
        farm_filter: FakeFarmFilter | None = None,
        make_gateway: Callable[[LeaseHolder], GatewayDependencies] | None = None,
    ) -> None:
        state = state or PersistentState()
        self.loop, self.address_filter, self.machine = VirtualLoop(), FakeAddressFilter(), FakeMachine()
        self.state_file, self.links, self.sockets = FakeStateFile(), FakeLinks(), FakeLeaseSockets()
        self.state_file.saved = state
        self.watchdog_device = watchdog or FakeWatchdog(lambda: self.loop.time)
        self.watchdog = WatchdogManager(
            WatchdogConfig(mode), self.loop, TIMING.ttl / 2, self.watchdog_device.open, inherited_fd
        )
        self.pushed: list[Mapping[str, Any]] = []
        nonces = itertools.count(1)
        permitted = {g: PlannedGroup(s.plan.epoch, s.plan.version) for g, s in state.plans.items() if s.permitted}
        expiries = {g: self.loop.time + t for g, t in (remaining or {}).items()}
        self.holder = LeaseHolder(
            "demo",
            "n1",
            ("n1", "n2", "w"),
            TIMING,
            "boot",
            lambda: next(nonces),
            HolderState(state.released_epochs, permitted),
            expiries,
            policy="" if disk is None else policy if arbiter is None else "arbiter",
            tokens=tokens,
        )
        deps = GuardDependencies(
            cluster="demo",
            node="n1",
            key=KEY,
            version="1",
            agent_grace=TIMING.agent_grace,
            clock=lambda: self.loop.time,
            loop=self.loop,
            holder=self.holder,
            address_filter=self.address_filter,
            filter_error="",
            machine=self.machine,
            links=self.links,
            state_file=self.state_file,
            sockets=self.sockets,
            watchdog=self.watchdog,
            push=self.pushed.append,
            token_writer=disk,
            arbiter=arbiter,
            gateway=make_gateway(self.holder) if make_gateway else None,
            crash_log_file=crash_log_file,
            farm_filter=farm_filter,
        )
        self.guard = Guard(deps, state)
        self._version = 0
        self.replaceable: tuple[str, ...] = ()
        """The groups that the leader says it would start on another node."""

    def grant(self, undisputed: float | None = None, /, **groups: tuple[int, int]) -> None:
        """Reply to the last keep-alive with a grant of the given groups, each as ``(epoch, version)``."""
        last = self.sockets.sent[-1]
        self._version += 1
        granted = tuple((g, e, v) for g, (e, v) in groups.items())
        grant = Grant("demo", "n2", 1, "n1", last.seq, last.nonce, self._version, 0.0, TIMING.ttl, granted)
        self.guard.on_datagram(encode(replace(grant, undisputed=undisputed, replaceable=self.replaceable), KEY))

    def advance(self, seconds: float, **groups: tuple[int, int]) -> None:
        """Advance the clock while the agent is alive and the leader answers every keep-alive with a grant of
        ``groups``.
        """
        end = self.loop.time + seconds
        while self.loop.time < end:
            self.guard.agent_seen_at = self.loop.time
            self.loop.advance(min(0.02, end - self.loop.time))
            self.grant(**groups)

    def reports(self, kind: type[Report]) -> list[dict[str, Any]]:
        """Return the reports of one kind that the agent has yet to deliver to the store."""
        return undelivered_reports.to_json(self.guard.persistent_state.reports, kind)

    def events(self, kind: str) -> list[Mapping[str, Any]]:
        """Return the events of one kind that the guard has pushed to the agent."""
        return [e for e in self.pushed if e["event"] == kind]
