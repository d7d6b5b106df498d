"""The guard process, which assembles the components, hardens itself and serves until it is asked to stop.

The guard does not fence when it stops. The kernel blocks the addresses that it holds when their lease expires. A
planned stop hands the groups over first. Only frozen groups are fenced, because no later guard would thaw them.
"""

import fcntl
import gc
import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import hasys
from hasys.config import NodeConfig, reloading
from hasys.config.identity import check_identity
from hasys.guard import (
    agent_restart,
    crash_log,
    disk_probe,
    emergency_reset,
    filtered_address_list_file,
    output_filter,
    ownership_tokens,
    realtime,
    worker_thread,
)
from hasys.guard.address_filter import AddressFilter
from hasys.guard.address_filter_ruleset import table_name
from hasys.guard.core import Guard
from hasys.guard.event_loop import EventLoop
from hasys.guard.farm.network_interface_setup import FarmInterfaces
from hasys.guard.farm.nftables_filter import NftFarmFilter
from hasys.guard.fence import LinuxMachine
from hasys.guard.injected_dependencies import CrashLogFile, GuardDependencies
from hasys.guard.key_generation_watcher import KeyGenerationWatcher
from hasys.guard.lease_sockets import LeaseSockets
from hasys.guard.netlink_events import NftEvents, RouteEvents
from hasys.guard.nft import Nft, NftError, NftUnavailable
from hasys.guard.nft_elements import INET, NftElements
from hasys.guard.policy_source import NodePolicySource, nonce
from hasys.guard.remote_locks import find_reachable_lock, find_remote_lock
from hasys.guard.request_handler import AgentChannel, RequestHandler
from hasys.guard.service_report import ServiceReport
from hasys.guard.socket_server import SocketServer
from hasys.guard.state_file import PersistentState, StateFile, StateFileCorrupt
from hasys.guard.watchdog import WatchdogManager, load_driver
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_state import HolderState, PlannedGroup
from hasys.lease.wire import parse_secret
from hasys.linux import cgroup
from hasys.linux.cgroup_firewall import reset_connections
from hasys.linux.netlink import RouteNetlink
from hasys.linux.procfs import boot_id, has_capability
from hasys.linux.sd_notify import ALIVE, READY, Notifier, inherited_fds
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.log_format import LogSource, escape_to_one_line, format_json_line
from hasys.util.files import ensure_private_directory, read_regular
from hasys.util.role_lock import RoleLock

MAX_NOTIFY_INTERVAL_SECONDS = 3.0
"""Keeps nearly all of the supervisor's timeout available for a pause of the machine."""
GC_INTERVAL_SECONDS = 60.0
"""The interval between garbage collections, which are otherwise disabled.

Objects created at startup are frozen, so each collection is short.
"""
FINAL_FENCE_SECONDS = 2.0
"""How long a stopping guard waits for the fence of its frozen groups."""
MAX_PROBLEM_CHARS = 500
"""The maximum length of a problem message that another process asks the guard to report."""


class GuardProcess:
    """Owns all the resources of one guard process."""

    def __init__(self, config: NodeConfig) -> None:
        self.config = config
        load_driver(config.watchdog)
        self.clock = time.monotonic
        self.loop = EventLoop(self.clock)
        self.state_file = StateFile(config.run_dir)
        self.route = RouteNetlink()
        self.address_filter, self.farm_filter, self.netlink_ports, self.filter_error = _open_filters(config, self.route)
        self.saved_addresses = filtered_address_list_file.load(config.data_dir / "gated")
        root = cgroup.mount_point()
        self.node_cgroup = cgroup.node_path(root, config.instance) if root else None
        persistent = self._load_state()
        self.sockets = LeaseSockets(config, self.loop, lambda data, remote: self.guard.on_datagram(data, remote=remote))
        self.agent_channel = AgentChannel()
        self._notifier = Notifier.from_environment()
        self.guard = Guard(self._build_dependencies(persistent), persistent)

    def _load_state(self) -> PersistentState:
        """Load what the previous guard promised to undo. If that is unreadable, fence everything on this node now."""
        try:
            self._check_missing_state()
            if self.saved_addresses and not self.state_file.exists():
                with suppress(OSError):  # shown in the status if the next save fails too
                    self.state_file.save(PersistentState(candidate_addresses=self.saved_addresses))
            return self.state_file.load()
        except StateFileCorrupt as e:
            self._log(f"{e}: fencing all groups on this node")
            if self.address_filter is not None:
                self.address_filter.adopt({})
                machine = LinuxMachine(self.route)
                machine.remove_addresses(self.address_filter.filtered)
            if self.node_cgroup is not None:
                for part in ("agent", "groups"):
                    cgroup.kill(self.node_cgroup / part)
                cgroup.kill_frozen(self.node_cgroup)
            self.state_file.save(PersistentState(candidate_addresses=self.saved_addresses))
            return PersistentState(candidate_addresses=self.saved_addresses)

    def _check_missing_state(self) -> None:
        """Raise :class:`StateFileCorrupt` if the state file is missing although hasys resources exist on the machine.

        In that case, an earlier guard saved a plan and something removed the file.
        """
        if self.state_file.exists():
            return
        if self.address_filter is not None:
            self.address_filter.adopt({})
        filtered = self.address_filter is not None and self.address_filter.filtered
        if filtered or (self.node_cgroup is not None and cgroup.is_populated(self.node_cgroup / "groups")):
            raise StateFileCorrupt(
                f"{self.config.run_dir}: the state file was removed while some of its fence targets still exist"
            )

    def _build_dependencies(self, persistent: PersistentState) -> GuardDependencies:
        config = self.config
        permitted = {g: s for g, s in persistent.plans.items() if s.permitted}
        remaining: Mapping[str, float] = {}
        if self.address_filter is not None:
            remaining = self.address_filter.adopt({g: [a.address for a in s.addresses] for g, s in permitted.items()})
        holder = LeaseHolder(
            config.cluster_id,
            config.name,
            [m.name for m in config.voters],
            config.initial_cluster_timing(),
            f"{boot_id()}.{time.monotonic_ns()}",
            nonce,
            holder_state(persistent),
            remaining,
            policy=config.policy,
            stage=config.mode.stage,
            policy_ttl=config.mode.ttl,
            tokens={**ownership_tokens.load(config.ownership_tokens_path), **persistent.tokens}
            if config.policy or config.changed_mode  # The tokens of a previous policy must still be removed.
            else {},
            taken_over=[group for group, override in persistent.overrides.items() if override.by_policy],
        )
        lease_end_file = emergency_reset.LeaseEndFile(config.run_dir)
        holder.previous_lease_end = lease_end_file.read(self.clock())
        source, inherited = NodePolicySource(config, self.loop, self.route), inherited_fds()
        log_writer = worker_thread.WorkerThread("log", self.loop, self._log, lambda error: None)  # A journal can stall.
        locks = worker_thread.WorkerThread[Callable[[], str], str]("locks", self.loop, lambda search: search(), repr)
        deps = GuardDependencies(
            cluster=config.cluster_id,
            node=config.name,
            key=parse_secret(read_regular(config.node_secret)),
            version=hasys.__version__,
            agent_grace=config.initial_cluster_timing().agent_grace,
            clock=self.clock,
            loop=self.loop,
            holder=holder,
            address_filter=self.address_filter,
            filter_error=self.filter_error,
            farm_filter=self.farm_filter,
            machine=LinuxMachine(self.route, config.name),
            links=self.route,
            state_file=self.state_file,
            sockets=self.sockets,
            watchdog=WatchdogManager(
                config.watchdog,
                self.loop,
                config.initial_cluster_timing().ttl / 2,
                inherited_fd=inherited.get("watchdog"),
                inherited_softdog_fd=inherited.get("softdog"),
            ),
            push=self.agent_channel.push,
            policy_source=source,
            crash_log_file=CrashLogFile(
                worker_thread.start_file_writer(config.crash_log_file, self.loop),
                boot_id(),
                crash_log.read(config.crash_log_file),
                crash_log.was_reset_by_watchdog(config.watchdog.device),
            ),
            node_problem=lambda: read_problem_file(config.store_error_file),
            disk_probe=disk_probe.create(config.data_dir, config.run_dir, self.loop),
            read_service_report=lambda: ServiceReport.read(config.run_dir),
            kill_store=self._kill_store,
            find_remote_lock=lambda cgroups, on_done: locks.submit(partial(self._find_remote_lock, cgroups), on_done),
            find_reachable_lock=lambda cgroups, on_done: locks.submit(
                partial(self._find_remote_lock, cgroups, only_reachable=True), on_done
            ),
            release_remote_locks=lambda cgroups, on_done: locks.submit(partial(self._release_locks, cgroups), on_done),
            reset_machine=emergency_reset.reset_machine if _may_reset(config) else None,
            agent_restart_announced_at=lambda: agent_restart.announced_at(config.run_dir),
            agent_stop_announced_at=lambda: agent_restart.stop_announced_at(config.run_dir),
            log=lambda line: log_writer.submit(line, lambda result: None),
            save_lease_end=lease_end_file.write,
            save_filtered=filtered_address_list_file.AddressSaver(
                worker_thread.start_file_writer(config.data_dir / "gated", self.loop), self.saved_addresses
            ).save,
        )
        source.provide(deps, config)
        return deps

    def _find_remote_lock(self, cgroups: Collection[str], *, only_reachable: bool = False) -> str:
        """Ignore connections to members, because a node that reaches one soon learns of a failover."""
        members = [*self.sockets.store_addresses(), *(a for member in self.config.members for a in member.addresses)]
        find = find_reachable_lock if only_reachable else find_remote_lock
        return find((pid for path in cgroups for pid in cgroup.processes(path)), members)

    def _release_locks(self, cgroups: Collection[str]) -> str:
        reset_connections(cgroups)
        return self._find_remote_lock(cgroups)

    def _kill_store(self) -> None:
        with suppress(OSError):
            if store := RoleLock(self.config.run_dir, "store").recorded_holder():
                os.kill(store.pid, signal.SIGKILL)
                self.guard.deps.log("killed the store, which cannot record a failover because its disk hangs")

    def run(self) -> None:
        """Serve until SIGTERM or SIGINT arrives."""
        self._stop_on_signals()
        routes = RouteEvents()
        self.loop.add_reader(
            routes.fileno(), lambda: self.guard.on_link_change() if routes.drain_and_check_changed() else None
        )
        if self.address_filter is not None:
            table = self.address_filter.table
            changes = NftEvents((table, output_filter.table_name(table)), self.netlink_ports)
            self.loop.add_reader(
                changes.fileno(), lambda: self.guard.on_nft_change() if changes.drain_and_check_changed() else None
            )
        self.sockets.open(self.clock())
        hardening_failures = realtime.apply_realtime_protections()
        handler = RequestHandler(
            self.guard,
            self.agent_channel,
            self.config.instance,
            self.node_cgroup,
            hardening_failures,
            str(self.config.path),
        )
        KeyGenerationWatcher(self.config, self.guard, self.node_cgroup).start()
        self.guard.start()
        server = SocketServer(self.config.guard_socket, self.loop, handler.on_request, handler.on_closed)
        self._collect_garbage()
        notifier, watchdog = self._notifier, self.guard.deps.watchdog
        self._notify_alive(notifier)
        self._log(f"guard of {self.config.instance} is running" + "".join(f"; {line}" for line in hardening_failures))
        if watchdog.error:
            self._log(
                f"watchdog not armed: {watchdog.error}"
                + ("; this node will not run any group" if watchdog.hold_refusal_reason else "")
            )
        if watchdog.timeout and not notifier.has_fd_store:
            self._log(
                "no other process keeps the watchdog open while the guard is down, so a crash of the guard "
                "delays a reset; start the guard with 'hasys node run', or regenerate its unit with 'hasys "
                "install --apply'"
            )
        self.loop.run()
        self._fence_frozen_groups()
        server.close()
        self.sockets.close()
        if message := watchdog.stop():
            self._log(message)
        notifier.send(ALIVE, softdog=watchdog.softdog_descriptor)  # It is disarmed only when its last copy is closed.
        held = sorted(self.guard.deps.holder.held_groups())
        self._log(
            "guard is stopping"
            + (
                f"; the kernel blocks the addresses of these groups when their leases expire: {', '.join(held)}"
                if held
                else ""
            )
        )

    def _fence_frozen_groups(self) -> None:
        self.guard.fence_frozen_groups()
        deadline = self.clock() + FINAL_FENCE_SECONDS
        while self.guard.persistent_state.frozen and self.clock() < deadline:
            self.loop.run_once()

    def _stop_on_signals(self) -> None:
        read_end, write_end = socket.socketpair()
        for end in (read_end, write_end):
            end.setblocking(False)
        signal.set_wakeup_fd(write_end.fileno())
        for signum in (signal.SIGTERM, signal.SIGINT):
            signal.signal(signum, lambda *_: self.loop.stop())
        signal.signal(signal.SIGUSR1, lambda *_: None)
        self.loop.add_reader(read_end.fileno(), lambda: self._on_signals(read_end))
        self._signal_sockets = (read_end, write_end)

    def _on_signals(self, read_end: socket.socket) -> None:
        source, run_dir = self.guard.deps.policy_source, self.config.run_dir
        with suppress(BlockingIOError):
            if signal.SIGUSR1 in read_end.recv(256) and source is not None:
                source.load(lambda new: reloading.run_and_answer(run_dir, "guard", lambda: self._adopt_settings(new)))

    def _adopt_settings(self, new: NodeConfig | Refused) -> None:
        if isinstance(new, Refused):
            raise new
        deps = self.guard.deps
        try:
            deps.watchdog.reconfigure(new.watchdog, new.name)
        finally:  # The supervisor and the leader must know of the watchdog's state at once.
            self._hand_over_watchdogs(ALIVE)
            deps.holder.schedule.broadcast_now(self.clock())
            self.guard.tick()
        deps.reset_machine = emergency_reset.reset_machine if _may_reset(new) else None
        self.config = replace(self.config, log=new.log)
        deps.log(f"reloaded {new.path}")

    def _log(self, line: str) -> None:
        formatted = f"guard: {escape_to_one_line(line)}"
        if self.config.log.format == "json":
            formatted = format_json_line(
                time.time(), "INFO", "guard", line, source=LogSource("guard", self.config.name)
            )
        os.write(sys.stderr.fileno(), f"{formatted}\n".encode(errors="replace"))  # print() would hold a lock.

    def _notify_alive(self, notifier: Notifier, message: str = READY) -> None:
        """Notify systemd or the hasys supervisor that the loop is running, and hand it the watchdog descriptor.

        The supervisor keeps the descriptor open when this process exits.
        """
        self._hand_over_watchdogs(message)
        if notifier.period:
            period = min(notifier.period, MAX_NOTIFY_INTERVAL_SECONDS)
            self.loop.call_at(self.clock() + period, lambda: self._notify_alive(notifier, ALIVE))

    def _hand_over_watchdogs(self, message: str) -> None:
        watchdog = self.guard.deps.watchdog
        self._notifier.send(message, watchdog=watchdog.descriptor)
        self._notifier.send(ALIVE, softdog=watchdog.softdog_descriptor)  # A message can name only one descriptor.

    def _collect_garbage(self) -> None:
        gc.collect()
        self.loop.call_at(self.clock() + GC_INTERVAL_SECONDS, self._collect_garbage)


def holder_state(persistent: PersistentState) -> HolderState:
    """Return the part of the persistent state that the lease holder needs.

    Under a quorum override, the running resources belong to the epoch of the override, whatever the agent has planned
    since. An epoch that no grant has named must not be reported as held.
    """
    held = {group: stored.plan for group, stored in persistent.plans.items() if stored.permitted}
    plans = {
        g: PlannedGroup(persistent.overrides[g].epoch if g in persistent.overrides else p.epoch, p.version)
        for g, p in held.items()
    }
    return HolderState(persistent.released_epochs, plans, persistent.overrides)


def run(config: NodeConfig) -> None:
    """Run this node's guard until it is stopped. Raise :class:`hasys.model.errors.Refused` if it cannot start."""
    ensure_private_directory(config.run_dir)
    lock = os.open(config.run_dir / "guard.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise Refused(
            msg("guard.already_running", "{path}: another guard of this node is running", path=config.run_dir)
        ) from None
    if config.policy:  # Under a majority, a guard with a wrong identity merely gets no lease.
        check_identity(config)
    GuardProcess(config).run()


def read_problem_file(path: Path) -> str:
    """Return the line in a file that exists only while there is a problem, or "" if there is none."""
    try:
        return escape_to_one_line(path.read_text("utf-8", "replace")[:MAX_PROBLEM_CHARS].strip())
    except OSError:
        return ""


def _may_reset(config: NodeConfig) -> bool:
    return config.last_resort and has_capability(emergency_reset.CAP_SYS_BOOT)


def _open_filters(
    config: NodeConfig, route: RouteNetlink
) -> tuple[AddressFilter | None, NftFarmFilter | None, tuple[int, ...], str]:
    """Return the address filter, the farm filter, their netlink ports, and an error text if they are unavailable.

    The error is shown in the status, and plans with addresses are then refused.
    """
    table = table_name(config.instance)
    try:
        nft, elements, farm_elements = Nft(), NftElements(table), NftElements(table, INET)
        address_filter = AddressFilter(nft, elements, table, time.monotonic)
        address_filter.probe()
    except (NftUnavailable, NftError, OSError) as e:
        return (
            None,
            None,
            (),
            msg(
                "address_filter.unsupported",
                "{error}; the address filter requires nftables with the netdev family; run 'hasys doctor'",
                error=e,
            ),
        )
    farm_filter = NftFarmFilter(
        nft, farm_elements, table, route, FarmInterfaces(route, config.run_dir / "carriers.json")
    )
    return address_filter, farm_filter, (nft.port, elements.port, farm_elements.port), ""
