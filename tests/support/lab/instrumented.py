"""The lab and cluster classes for tests. They track the holders of each address, disk and program for later checks."""

from collections.abc import Callable, Sequence
from typing import Any

import anyio

from hasys.guard import client as guard_client
from hasys.lab import cluster, lab
from hasys.lab.cluster import CommandFailed, disk_manifest, hasys_command
from hasys.lab.feed import Status, StatusFeed
from hasys.lab.machine import Machine, Spec
from hasys.lab.shell import TELLERS, LabError, run
from hasys.lab.switch import OBSERVER
from hasys.linux.netlink import IFF_UP
from tests.support.lab.commands import WarmSpawner, run_hasys, start_at_boot
from tests.support.lab.exclusive_resources import exclusive_resources_of
from tests.support.lab.holders import HolderMonitor
from tests.support.lab.lines import Line, LongSwitch, Way
from tests.support.lab.mount_namespace import has_private_mounts
from tests.support.lab.volatile_machine import VolatileMachine, share_mounts_below

__all__ = ["Cluster", "Lab", "MemoryDiskLab", "RootDiskLab", "disk_manifest"]


class Lab(lab.Lab):
    """A lab that also has WAN links and records which machine uses each disk and program.

    In a process with a private mount namespace, as in every test, a power cut discards unsynced writes. Benchmarks have
    none, and their machines write directly to the host's disk.
    """

    def __init__(self) -> None:
        super().__init__()
        if has_private_mounts():
            self._mount_data()
        self.switch: LongSwitch = LongSwitch(self.record)
        self.on_close(self.switch.close)
        self.holders = HolderMonitor(self.machines)
        self.on_close(self.holders.close)
        self._boot_arguments: dict[str, Sequence[str]] = {}
        """The arguments of the hasys command that each machine runs at boot."""

    def _mount_data(self) -> None:
        share_mounts_below(self.record.data)

    def line(self, machine: str, way: Way) -> Line:
        """Put a machine behind a WAN link. The machine need not exist yet."""
        return self.switch.lay(machine, way, self.machines[OBSERVER].mac())

    def machine(self, name: str, host: int, boot: Sequence[str] = (), *, pid1: bool = False) -> Machine:
        program = hasys_command()
        if not pid1 and list(boot[: len(program)]) == program:
            self._boot_arguments[name], boot = boot[len(program) :], ()
        return super().machine(name, host, boot, pid1=pid1)

    def _create_machine(self, spec: Spec) -> Machine:
        if has_private_mounts() and spec.name not in (lab.CLIENT.name, OBSERVER):
            return VolatileMachine(spec, self.record, self.switch)
        return super()._create_machine(spec)

    def sync_disks(self) -> None:
        """Make the files durable that the test has put on the machines' disks."""
        for machine in [*self.machines.values()]:
            if isinstance(machine, VolatileMachine):
                machine.sync()

    def power_on(self, name: str) -> None:
        super().power_on(name)
        if name in self._boot_arguments:
            start_at_boot(self.machines[name], self._boot_arguments[name])


class RootDiskLab(Lab):
    """A lab whose machines keep their files on the root file system, and lose no writes.

    A drill sees no other file system without fstab. A test that loads the disk needs it too, because an fsync on a
    volatile disk does not feel the load of the host's disk.
    """

    def _create_machine(self, spec: Spec) -> Machine:
        return Machine(spec, self.record, self.switch)


class MemoryDiskLab(RootDiskLab):
    """A lab whose machines keep their files in memory, and lose no writes. It is for tests of timing.

    The failover bound assumes a fast fsync. On the host's disk, an fsync waits for the writes of all other tests, and
    on a volatile disk it passes through kernel threads that wait for a processor.
    """

    def _mount_data(self) -> None:
        run("mount", "-t", "tmpfs", "-o", "mode=700", "--make-shared", "tmpfs", str(self.record.data))


class Cluster(cluster.Cluster):
    """A cluster that tracks the disks and programs of every applied manifest, to detect two simultaneous holders."""

    lab: Lab

    def start(self, *, pid1: bool = False, prefix: Sequence[str] = ()) -> None:
        super().start(pid1=pid1, prefix=prefix)
        TELLERS.append(self.diagnostics)
        self.lab.on_close(lambda: TELLERS.remove(self.diagnostics))

    def diagnostics(self) -> str:
        """Return the status, the latest events and the end of each machine's log."""
        logs = [f"--- log of {name}\n{self.machine(name).tail(5)}" for name in self.members]
        return "\n".join(
            [self._format_output("status", "-o", "wide"), self._format_output("events", "--limit", "15"), *logs]
        )

    def guard_status(self, node: str) -> dict[str, Any]:
        """Return the status that the node's guard reports."""

        async def query() -> dict[str, Any]:
            path = self.machine(node).root / f"run/hasys/demo-{node}/guard.sock"
            async with guard_client.connect(path) as connection:
                return await connection.status()

        return anyio.run(query)

    def _format_output(self, *argv: str) -> str:
        try:
            output = self.hasys(*argv, timeout=10)
        except LabError as e:
            output = str(e)
        return f"--- hasys {' '.join(argv)}\n{output.rstrip()}"

    def wait(self, condition: Callable[[Status], object], timeout: float, what: str) -> Status:
        """Wait for a status that meets the condition. A :class:`TimeoutError` includes :meth:`diagnostics`."""
        try:
            return self.feed.wait(condition, timeout, what)
        except TimeoutError as e:
            raise TimeoutError(f"{e}\n{self.diagnostics()}") from None

    def hasys(self, *argv: str, feed: str | None = None, timeout: float = 30.0) -> str:
        """Run a hasys command on the client machine, as a user would. Raises :class:`CommandFailed`."""
        try:
            result = run_hasys(self.lab.client, ("--context", str(self.client_settings), *argv), feed, timeout)
        except TimeoutError as e:
            raise LabError(f"hasys {' '.join(argv)}: {e}") from None
        if result.status:
            raise CommandFailed(argv, result.status, result.err or result.out)
        return result.out

    @property
    def feed(self) -> StatusFeed:
        """A live feed of the cluster status."""
        if self._feed is None:
            self._feed = StatusFeed(
                WarmSpawner(self.lab.client), self.command("status", "-w", "-o", "json", "--repeat")
            )
            self.lab.on_close(self._feed.close)
        return self._feed

    def _run_offline(self, *words: str) -> None:
        result = run_hasys(None, words)
        if result.status:
            raise LabError(f"hasys {' '.join(words)}: {result.err or result.out}")

    def apply(self, manifest: str) -> str:
        self.lab.holders.track(exclusive_resources_of(manifest))
        self.lab.sync_disks()
        return super().apply(manifest)

    def _undo_faults(self) -> None:
        """Undo all faults, including the frozen processes and downed interfaces that a failed test has left behind."""
        for machine in map(self.machine, self.members):
            if machine.on:
                machine.thaw(machine.processes())
                _restore_interfaces(machine)
        super()._undo_faults()


def _restore_interfaces(machine: Machine) -> None:
    """Bring up every interface that is down, and restore the IPv6 address that it lost."""
    for network in range(machine.spec.networks):
        name = f"eth{network}"
        if not int((machine.root / "sys/class/net" / name / "flags").read_text(), 16) & IFF_UP:
            machine.run("ip", "link", "set", name, "up")
            machine.run("ip", "addr", "replace", f"{machine.address6(network)}/64", "dev", name, "nodad")
