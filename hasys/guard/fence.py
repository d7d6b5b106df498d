"""Give up what a node may no longer hold, in the order that makes it safe, without asking anybody.

1. The agent and its helpers are killed, so that nothing is begun again (SIGKILL of a cgroup works on stopped ones too).
2. Addresses are muted in the kernel, then taken off their interfaces.
3. File systems that the group serves itself are aborted: whoever waits for one could not be killed. Then the group's
   processes are killed, and only then are those file systems taken away: nobody writes to what lies below.
4. Its disks are let go of, once nothing of the agent and the group can mount or write any more: unmounted in every
   mount namespace, their users killed, at last the file system shut down (:mod:`hasys.disks.letting_go`).
A job is not done until the kernel says that nothing is left; what stays is named, and then only the machine's end
helps.
"""

from __future__ import annotations

import os
import signal
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from hasys import cgroup
from hasys.disks import users
from hasys.fuse import mount as fuse
from hasys.guard.disks import DiskReleaser, ReleaseProgress
from hasys.guard.entries import AddressEntry, CgroupEntry, FuseEntry, MountEntry, PlanEntry, RelayEntry, SharedEntry
from hasys.guard.plan import AgentProcess, StoredPlan
from hasys.netlink import InterfaceAddress, RouteNetlink
from hasys.procfs import started_at

MAX_STACKED_MOUNTS = 4
"""File systems of earlier workers that may be left above one another."""
RETRY_DELAYS_SECONDS = (0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1)
"""Seconds between looks at what is still alive; the last one repeats."""


@dataclass
class FenceJob:
    """One job: the groups to give up. ``step`` is called until it returns True."""

    groups: tuple[StoredPlan, ...]
    agent: AgentProcess | None
    """Killed first; None when it has never begun anything for these groups."""
    reason: str
    started: float
    block: Callable[[Iterable[str]], None]
    """Silences these groups in the kernel; does not raise."""
    machine: LinuxMachine
    steps: dict[str, float] = field(default_factory=dict)
    """Seconds from the start until each step was first done: agent, muted, addresses, processes, mounts."""
    blockers: Sequence[str] = ()
    attempts: int = 0
    hanging: list[str] = field(default_factory=list)
    """Processes that were killed and are left behind in the kernel: they count as gone."""
    shutdown_messages: list[str] = field(default_factory=list)
    """File systems that could not be unmounted and were made to stop writing, for people."""
    _released_mounts: set[MountEntry] = field(default_factory=set)
    """Disks that the kernel has let go of: nothing mounts them again while the job lasts."""

    @property
    def unreleased_devices(self) -> tuple[str, ...]:
        """Devices that the kernel has not let go of yet, as it has of a file system that was made to stop writing."""
        return tuple(
            sorted({e.device for group in self.groups for e in group.mounts if e not in self._released_mounts})
        )

    def step(self, now: Callable[[], float]) -> bool:
        """Do or repeat everything that is not finished; True when nothing is left."""
        self.attempts += 1
        blockers: list[str] = []
        addresses = addresses_by_interface(e for g in self.groups for e in g.entries)
        self._run_step("agent", self._kill_agent, blockers, now)
        self._run_step("muted", self._block_addresses, blockers, now)
        self._run_step("addresses", lambda: self._remove_addresses(addresses), blockers, now)
        self._run_step("processes", self._kill_processes, blockers, now)
        if self.agent is None or "agent" in self.steps:  # else a mount may still be under way
            self._run_step("mounts", self._release_mounts, blockers, now)
        self.blockers = blockers
        return not blockers

    @property
    def retry_delay(self) -> float:
        """Seconds until the next step makes sense."""
        return RETRY_DELAYS_SECONDS[min(self.attempts, len(RETRY_DELAYS_SECONDS)) - 1]

    def _run_step(
        self, name: str, work: Callable[[], list[str]], blockers: list[str], now: Callable[[], float]
    ) -> None:
        try:
            remaining = work()
        except OSError as e:
            remaining = [f"{name}: {e.strerror or e}"]
        blockers += remaining
        if not remaining:
            self.steps.setdefault(name, now() - self.started)

    def _kill_agent(self) -> list[str]:
        if self.agent is None or "agent" in self.steps or not self.machine.is_agent_alive(self.agent):
            return []  # once it was dead, whoever lives in its cgroup is its successor
        self.machine.kill_agent(self.agent)
        return [f"agent (process {self.agent.pid}) does not die"] if self.machine.is_agent_alive(self.agent) else []

    def _block_addresses(self) -> list[str]:
        self.block([g.plan.group for g in self.groups])
        return []

    def _remove_addresses(self, addresses: Mapping[str, list[str]]) -> list[str]:
        for interface, planned in addresses.items():
            self.machine.remove_addresses(planned, interface)
        remaining = sorted(
            {a for interface, planned in addresses.items() for a in self.machine.present_addresses(planned, interface)}
        )
        return [f"address {a} does not leave its interface" for a in remaining]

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
        if not alive:  # before, somebody could write to what lies below
            for path in fuse_paths:
                self.machine.unmount_fuse(path)
        still_mounted = [f"{path} is still served" for path in fuse_paths if self.machine.has_fuse_mount(path)]
        return [f"processes in {path} do not die" for path in alive] + still_mounted

    def _release_mounts(self) -> list[str]:
        """Those of a group whose programs are gone: what they write must not come after the answer."""
        ended = [g for g in self.groups if not any(self.machine.has_live_processes(path) for path in g.cgroups)]
        blockers = []
        for entry in sorted({e for g in ended for e in g.mounts} - self._released_mounts):
            progress = self.machine.release_disk(entry)
            if not progress.done:
                blockers.append(progress.text)
                continue
            self._released_mounts.add(entry)
            self.shutdown_messages += filter(None, [progress.text])
        return blockers


class LinuxMachine:
    """What fencing does to the kernel. Each may raise ``OSError``; each may be repeated."""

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
            return cgroup.has_live_processes(agent.cgroup, always_live="mount")
        return started_at(agent.pid) == agent.start_time

    def remove_addresses(self, addresses: Iterable[str], interface: str = "") -> None:
        """From this interface; without one from all."""
        self._route.delete_addresses(self._find_addresses(addresses, interface))

    def present_addresses(self, addresses: Iterable[str], interface: str = "") -> list[str]:
        """Which of the addresses are on this interface; without one: on any."""
        return sorted({assigned.address for assigned in self._find_addresses(addresses, interface)})

    def abort_fuse(self, path: str) -> None:
        """Let every request to the file system served there fail."""
        fuse.abort_connection(path)

    def unmount_fuse(self, path: str) -> None:
        """Take the file systems served there away."""
        for _ in range(MAX_STACKED_MOUNTS):
            if not self.has_fuse_mount(path):
                return
            fuse.force_unmount(path)

    def has_fuse_mount(self, path: str) -> bool:
        """Is a file system of hasys mounted there?"""
        return path in fuse.mount_points(path)

    def kill_cgroup(self, path: str) -> None:
        cgroup.kill(path)

    def has_live_processes(self, path: str) -> bool:
        """Can anything in the group run another instruction?"""
        return cgroup.has_live_processes(path)

    def hung_processes(self, path: str) -> list[str]:
        """What was killed there and hangs in the kernel."""
        if not cgroup.is_populated(path):
            return []
        return [str(process) for process in users.identify(cgroup.processes(path)) if users.is_hung(process.pid)]

    def is_disk_in_use(self, entry: MountEntry) -> bool:
        """Does the kernel still use the disk? No answer: it does."""
        return self._disks.is_in_use(entry)

    def release_disk(self, entry: MountEntry) -> ReleaseProgress:
        """Begin to let go of the disk, or say how far it is; returns at once."""
        return self._disks.release(entry)

    def _find_addresses(self, addresses: Iterable[str], interface: str) -> list[InterfaceAddress]:
        wanted = frozenset(addresses)
        if not wanted:
            return []
        links = {link.index for link in self._route.links() if link.name == interface} if interface else None
        return [a for a in self._route.addresses() if a.address in wanted and (links is None or a.index in links)]


def addresses_by_interface(entries: Iterable[PlanEntry]) -> dict[str, list[str]]:
    """Interface -> the addresses that these entries may have put there; "" is any."""
    result = defaultdict[str, set[str]](set)
    for entry in entries:
        match entry:
            case AddressEntry():
                result[""].add(entry.address)
            case SharedEntry():
                result["lo"].add(entry.address)
            case RelayEntry():
                result[entry.interface].add(entry.address)
    return {interface: sorted(addresses) for interface, addresses in result.items()}


def present_entries(machine: LinuxMachine, entries: Collection[PlanEntry]) -> list[PlanEntry]:
    """Those of which something is on this machine. The addresses are read once, however many they are."""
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
            case SharedEntry():
                return ("lo", entry.address) in present
            case RelayEntry():
                return (entry.interface, entry.address) in present

    return [e for e in entries if is_present(e)]


def describe_leftover(entry: PlanEntry) -> str:
    """What is still here, for people."""
    match entry:
        case AddressEntry():
            return f"{entry.resource}: address {entry.address} is still on {entry.interface}"
        case CgroupEntry():
            return f"{entry.resource}: processes are still in {entry.path}"
        case MountEntry():
            return f"{entry.resource}: {entry.device} is still mounted on {entry.path}"
        case FuseEntry():
            return f"{entry.resource}: {entry.path} is still served"
        case SharedEntry():
            return f"{entry.resource}: address {entry.address} is still on lo"
        case RelayEntry():
            return f"{entry.resource}: address {entry.address} is still on {entry.interface}"
