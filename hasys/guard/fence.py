"""Fence groups that this node may no longer hold, in a safe order and without depending on any other process.

1.  Kill the agent and its helpers, so that nothing is started again. Killing a cgroup also works on stopped processes.
2.  Block the addresses in the kernel, and then remove them from their interfaces and delete their BGP routes.
3.  Abort the FUSE connections of the group, because a process that waits on one could not be killed. Then kill the
   group's processes. Unmount the FUSE file systems only after that, so that no process writes to the underlying
   directory.
4.  Release the disks, once neither the agent nor the group can mount or write any more. Unmount them in every mount
   namespace, kill the processes that use them, and as a last step shut the file system down
   (:mod:`hasys.linux.disks.forced_unmount`).
5.  Meanwhile, have the next agent run the stop commands of resources that leave something else, and wait for that
   (:mod:`hasys.util.stop_markers`). Only this step depends on another process.

A job is complete only when the kernel confirms that nothing is left. Anything that remains is reported by name, and
only a reset of the machine can remove it.
"""

import os
import signal
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from hasys.directories.fuse import mount as fuse
from hasys.guard.fence_plan_entries import (
    AddressEntry,
    CgroupEntry,
    FuseEntry,
    MountEntry,
    PlanEntry,
    RelayEntry,
    SharedAddressEntry,
    StopEntry,
)
from hasys.guard.shared_disk_release import DiskReleaser, ReleaseProgress
from hasys.guard.state_file import AgentProcess, StoredPlan
from hasys.linux import announced_routes, cgroup, cgroup_firewall, source_routes
from hasys.linux.disks import process_holders
from hasys.linux.netlink import InterfaceAddress, RouteNetlink
from hasys.linux.procfs import started_at
from hasys.model.coded_messages import concat, msg
from hasys.util import stop_markers

MAX_STACKED_MOUNTS = 4
"""The maximum number of FUSE file systems that earlier workers may have left stacked on one mount point."""
RETRY_DELAYS_SECONDS = (0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1)
"""The delays between successive checks for what is still alive. The last one repeats."""


@dataclass
class FenceJob:
    """The fencing of a set of groups. Call :meth:`step` until it returns True."""

    groups: tuple[StoredPlan, ...]
    agent: AgentProcess | None
    """The agent to kill first, or None if it never started anything for these groups."""
    reason: str
    started: float
    block: Callable[[Iterable[str]], None]
    """Blocks the addresses of the given groups in the kernel. It must not raise."""
    machine: LinuxMachine
    frozen_cgroups: Sequence[str] = ()
    """The cgroups to thaw once their processes are dead. Otherwise the next process in them would never run."""
    steps: dict[str, float] = field(default_factory=dict)
    """The seconds from the start until each step first completed: agent, muted, addresses, processes and mounts."""
    blockers: Sequence[str] = ()
    attempts: int = 0
    hanging: list[str] = field(default_factory=list)
    """The processes that were killed but hang in the kernel. They count as gone."""
    shutdown_messages: list[str] = field(default_factory=list)
    """A message for users about each file system that could not be unmounted and was shut down instead."""
    _released_mounts: set[MountEntry] = field(default_factory=set)
    """The mounts whose disk the kernel has released. Nothing mounts them again while the job runs."""

    @property
    def unreleased_devices(self) -> tuple[str, ...]:
        """The devices that the kernel has not released yet. A file system that was shut down counts as released."""
        return tuple(
            sorted({e.device for group in self.groups for e in group.mounts if e not in self._released_mounts})
        )

    def step(self, now: Callable[[], float]) -> bool:
        """Run or repeat every unfinished step. Return True when nothing is left."""
        self.attempts += 1
        blockers: list[str] = []
        addresses = addresses_by_interface(e for g in self.groups for e in g.entries)
        self._run_step("agent", self._kill_agent, blockers, now)
        self._run_step("muted", self._block_addresses, blockers, now)
        self._run_step("addresses", lambda: self._remove_addresses(addresses), blockers, now)
        self._run_step("processes", self._kill_processes, blockers, now)
        if self.agent is None or "agent" in self.steps:  # otherwise a mount may still be in progress
            self._run_step("mounts", self._release_mounts, blockers, now)
            if stops := [e for g in self.groups for e in g.entries if isinstance(e, StopEntry)]:
                self._run_step("stops", lambda: self._request_stops(stops), blockers, now)
        self.blockers = blockers
        return not blockers

    @property
    def retry_delay(self) -> float:
        """The seconds to wait before the next call of :meth:`step`."""
        return RETRY_DELAYS_SECONDS[min(self.attempts, len(RETRY_DELAYS_SECONDS)) - 1]

    def _run_step(
        self, name: str, work: Callable[[], list[str]], blockers: list[str], now: Callable[[], float]
    ) -> None:
        try:
            remaining = work()
        except OSError as e:
            remaining = [concat(name, ": ", e.strerror or e)]
        blockers += remaining
        if not remaining:
            self.steps.setdefault(name, now() - self.started)

    def _kill_agent(self) -> list[str]:
        if self.agent is None or "agent" in self.steps or not self.machine.is_agent_alive(self.agent):
            return []  # once the agent has died, any process in its cgroup is its successor
        self.machine.kill_agent(self.agent)
        return (
            [msg("guard_fence.agent_alive", t"agent (process {self.agent.pid}) did not exit")]
            if self.machine.is_agent_alive(self.agent)
            else []
        )

    def _block_addresses(self) -> list[str]:
        self.block([g.plan.group for g in self.groups])
        return []

    def _remove_addresses(self, addresses: Mapping[str, list[str]]) -> list[str]:
        for interface, planned in addresses.items():
            self.machine.remove_addresses(planned, interface)
        remaining = sorted(
            {a for interface, planned in addresses.items() for a in self.machine.present_addresses(planned, interface)}
        )
        return [
            msg("guard_fence.address_remains", "address {address} is still on its interface", address=a)
            for a in remaining
        ]

    def _kill_processes(self) -> list[str]:
        fuse_paths = sorted({path for g in self.groups for path in g.fuse_paths})
        for path in fuse_paths:
            self.machine.abort_fuse(path)
        paths = sorted({path for g in self.groups for path in g.cgroups})
        for path in paths:
            if self.machine.has_live_processes(path):
                self.machine.kill_cgroup(path)
        alive = [path for path in paths if self.machine.has_live_processes(path)]
        self.hanging = [process for path in paths if path not in alive for process in self.machine.hung_processes(path)]
        if not alive:  # a live process could write to the underlying directory
            for path in fuse_paths:
                self.machine.unmount_fuse(path)
            for path in self.frozen_cgroups:
                self.machine.thaw_cgroup(path)
        still_mounted = [
            msg("guard_fence.still_served", t"{path} is still served")
            for path in fuse_paths
            if self.machine.has_fuse_mount(path)
        ]
        return [msg("guard_fence.processes_alive", t"processes in {path} still run") for path in alive] + still_mounted

    def _release_mounts(self) -> list[str]:
        """Release the disks of the groups whose processes are gone, so that no write can follow the release.

        A process that hangs in its exit may be waiting for the hold that the release lifts. It delays only the end of
        the fence.
        """
        ended = [
            g
            for g in self.groups
            if not any(self.machine.has_live_processes(path, ignore_exiting=True) for path in g.cgroups)
        ]
        blockers = []
        for entry in sorted({e for g in ended for e in g.mounts} - self._released_mounts):
            progress = self.machine.release_disk(entry)
            if not progress.done:
                blockers.append(progress.text)
                continue
            self._released_mounts.add(entry)
            self.shutdown_messages += filter(None, [progress.text])
        return blockers

    def _request_stops(self, entries: Sequence[StopEntry]) -> list[str]:
        for entry in entries:
            self.machine.request_stop(entry.path)
        return [describe_leftover(entry) for entry in entries if self.machine.needs_stop(entry.path)]


class LinuxMachine:
    """The kernel operations that fencing needs. Each one can be repeated and may raise ``OSError``."""

    def __init__(self, route: RouteNetlink, node: str = "this node") -> None:
        self._route = route
        self._disks = DiskReleaser(node)

    def kill_agent(self, agent: AgentProcess) -> None:
        if agent.cgroup:
            cgroup.kill(agent.cgroup)
        elif started_at(agent.pid) == agent.start_time:
            os.kill(agent.pid, signal.SIGKILL)

    def is_agent_alive(self, agent: AgentProcess) -> bool:
        if agent.cgroup:
            return cgroup.has_live_processes(agent.cgroup, always_live="mount", ignore_exiting=True)
        return started_at(agent.pid) == agent.start_time

    def remove_addresses(self, addresses: Iterable[str], interface: str = "") -> None:
        """Remove the addresses from this interface, or from all interfaces if none is given, and withdraw them."""
        planned = tuple(addresses)
        present = self._find_addresses(planned, interface)
        source_routes.detach_own_routes(self._route, {assigned.address for assigned in present})
        self._route.delete_addresses(present)
        announced_routes.delete_routes(self._route, planned)

    def present_addresses(self, addresses: Iterable[str], interface: str = "") -> list[str]:
        """Return those of the addresses that are on this interface, or on any interface if none is given."""
        return sorted({assigned.address for assigned in self._find_addresses(addresses, interface)})

    def abort_fuse(self, path: str) -> None:
        """Make every request to the FUSE file system at ``path`` fail."""
        fuse.abort_connection(path)

    def unmount_fuse(self, path: str) -> None:
        """Remove the FUSE file systems that are mounted at ``path``."""
        for _ in range(MAX_STACKED_MOUNTS):
            if not self.has_fuse_mount(path):
                return
            fuse.force_unmount(path)

    def has_fuse_mount(self, path: str) -> bool:
        """Return whether a hasys FUSE file system is mounted at ``path``."""
        return path in fuse.mount_points(path)

    def request_stop(self, marker: str) -> None:
        stop_markers.request_stop(marker)

    def needs_stop(self, marker: str) -> bool:
        """Return whether the stop command of the resource with this marker has yet to succeed."""
        return stop_markers.has_marker(marker)

    def kill_cgroup(self, path: str) -> None:
        cgroup.kill(path)

    def can_freeze(self, paths: Iterable[str]) -> bool:
        return all(map(cgroup.can_freeze, paths))

    def freeze_cgroup(self, path: str) -> list[str]:
        """Freeze the matching cgroups, and return those that were not frozen before."""
        return cgroup.freeze(path)

    def thaw_cgroup(self, path: str) -> None:
        cgroup.thaw(path)

    def block_network(self, paths: Collection[str]) -> cgroup_firewall.Firewall:
        """Block the network traffic of the matching cgroups until the result is closed."""
        return cgroup_firewall.Firewall(paths)

    def has_unfrozen_processes(self, path: str) -> bool:
        return any(
            not cgroup.is_frozen(match) and cgroup.is_populated(match) for match in cgroup.expand_wildcards(path)
        )

    def has_program(self, path: str) -> bool:
        return cgroup.has_program(path)

    def has_live_processes(self, path: str, *, ignore_exiting: bool = False) -> bool:
        """Return whether any process in the cgroup can still execute an instruction."""
        return cgroup.has_live_processes(path, ignore_exiting=ignore_exiting)

    def hung_processes(self, path: str) -> list[str]:
        """Return a description of each process in the cgroup that was killed but hangs in the kernel."""
        if not cgroup.is_populated(path):
            return []
        return [
            str(process)
            for process in process_holders.identify(cgroup.processes(path))
            if process_holders.is_hung_after_kill(process.pid)
        ]

    def is_disk_in_use(self, entry: MountEntry) -> bool:
        """Return whether the kernel still uses the disk. A probe without a timely result counts as yes."""
        return self._disks.is_in_use(entry)

    def release_disk(self, entry: MountEntry) -> ReleaseProgress:
        """Start to release the disk, or return the progress of the running release. Never block."""
        return self._disks.release(entry)

    def _find_addresses(self, addresses: Iterable[str], interface: str) -> list[InterfaceAddress]:
        wanted = frozenset(addresses)
        if not wanted:
            return []
        links = {link.index for link in self._route.links() if link.name == interface} if interface else None
        return [a for a in self._route.addresses() if a.address in wanted and (links is None or a.index in links)]


def addresses_by_interface(entries: Iterable[PlanEntry]) -> dict[str, list[str]]:
    """Return the addresses that these entries may have added to each interface. The key "" means any interface."""
    result = defaultdict[str, set[str]](set)
    for entry in entries:
        match entry:
            case AddressEntry():
                result[""].add(entry.address)
            case SharedAddressEntry():
                result["lo"].add(entry.address)
            case RelayEntry():
                result[entry.interface].add(entry.address)
    return {interface: sorted(addresses) for interface, addresses in result.items()}


def present_entries(machine: LinuxMachine, entries: Collection[PlanEntry]) -> list[PlanEntry]:
    """Return the fence targets, such as addresses, processes and mounts, that still exist on this machine.

    The addresses are read once for all entries, however many there are.
    """
    present = {
        (interface, a)
        for interface, planned in addresses_by_interface(entries).items()
        for a in machine.present_addresses(planned, interface)
    }

    def is_present(entry: PlanEntry) -> bool:
        match entry:
            case AddressEntry():
                return ("", entry.address) in present
            case CgroupEntry():
                return machine.has_live_processes(entry.path)
            case MountEntry():
                return machine.is_disk_in_use(entry)
            case FuseEntry():
                return machine.has_fuse_mount(entry.path)
            case StopEntry():
                return machine.needs_stop(entry.path)
            case SharedAddressEntry():
                return ("lo", entry.address) in present
            case RelayEntry():
                return (entry.interface, entry.address) in present

    return [e for e in entries if is_present(e)]


def describe_leftover(entry: PlanEntry) -> str:
    """Return a message for users that says what is left of a fence target, such as an address or a mount."""
    match entry:
        case AddressEntry():
            return msg(
                "guard_fence.leftover_address",
                t"{entry.resource}: address {entry.address} is still on {entry.interface}",
            )
        case CgroupEntry():
            return msg(
                "guard_fence.leftover_processes", t"{entry.resource}: processes are still running in {entry.path}"
            )
        case MountEntry():
            return msg(
                "guard_fence.leftover_mount", t"{entry.resource}: {entry.device} is still mounted on {entry.path}"
            )
        case FuseEntry():
            return msg(
                "guard_fence.leftover_directory",
                t"{entry.resource}: replicated directory {entry.path} is still mounted",
            )
        case StopEntry():
            return msg("guard_fence.leftover_stop", t"{entry.resource}: its stop action has not succeeded")
        case SharedAddressEntry():
            return msg(
                "guard_fence.leftover_address",
                "{resource}: address {address} is still on {interface}",
                resource=entry.resource,
                address=entry.address,
                interface="lo",
            )
        case RelayEntry():
            return msg(
                "guard_fence.leftover_address",
                t"{entry.resource}: address {entry.address} is still on {entry.interface}",
            )
