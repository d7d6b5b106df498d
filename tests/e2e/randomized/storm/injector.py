"""Inject scheduled faults into a live cluster, and track their effects."""

import subprocess
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from hasys.lab.machine import Machine
from hasys.lab.shell import LabError
from hasys.lab.switch import Direction
from tests.e2e.randomized.storm import app
from tests.e2e.randomized.storm.fault_state import NETWORKS, FaultState
from tests.e2e.randomized.storm.schedule import ScheduledFault
from tests.support.lab.environment import VIP, FailoverEnv

_DIRECTIONS = {"both": Direction.BOTH, "in": Direction.IN, "out": Direction.OUT}
_NETWORKS = {"all": (0, 1), "public": (0,), "heartbeat": (1,)}


NOTES_GROUP = "notes"
"""The name of the group that holds the objects written during faults."""


def note_manifest(name: str) -> str:
    """Return the manifest for one write to the store."""
    return (
        f"apiVersion: hasys/v1\nkind: Delay\nmetadata: {{name: {name}, group: {NOTES_GROUP}}}\n"
        "spec: {duration: 1ms}\n"
    )


@dataclass
class FaultInjector:
    """Injects the faults of one round, and repairs them afterwards.

    Each kind of fault is implemented by the private method of the same name, which :meth:`inject` looks up.
    """

    env: FailoverEnv
    state: FaultState
    frozen_pids: list[int] = field(default_factory=list)
    busy_loops: list[subprocess.Popen[bytes]] = field(default_factory=list)
    commands: list[subprocess.Popen[bytes]] = field(default_factory=list)
    write_count: int = 0
    acknowledged: list[str] = field(default_factory=list)
    """The names of the objects whose write was acknowledged."""

    def resolve(self, target: str) -> str:
        """Return the machine that currently has a role, according to the latest status."""
        status = self.env.cluster.feed.latest or {"groups": [], "cluster": {}}
        nodes = self.env.cluster.nodes
        active = next((g.get("active") for g in status["groups"] if g.get("active")), None) or nodes[0]
        return {
            "active": active,
            "standby": self.env.other(active),
            "witness": "w",
            "leader": status["cluster"].get("leader") or "w",
        }[target]

    def inject(self, fault: ScheduledFault) -> str:
        """Inject a fault and return a description of it.

        An impossible fault, such as on a machine that is off, is skipped.
        """
        name = self.resolve(fault.target)
        machine = self.env.machine(name)
        if not machine.on:
            return f"{fault.kind} {name}: it is off"
        handler: Callable[[Machine, str], None] = getattr(self, "_" + fault.kind.replace(" ", "_"))
        try:
            handler(machine, fault.detail)
        except LabError as e:
            return f"{fault.kind} {name}: {e}"
        return f"{fault.kind} {name} {fault.detail}".rstrip()

    def repair(self) -> None:
        """Undo all faults."""
        Machine.thaw(self.frozen_pids)
        self.frozen_pids.clear()
        for child in self.busy_loops:
            child.kill()
            child.wait()
        self.busy_loops.clear()
        self.env.cluster.restore()
        for child in self.commands:
            child.wait(timeout=60)
        self.commands.clear()

    # ------------------------------------------------------------ Machine and network faults

    def _power_off(self, machine: Machine, _: str) -> None:
        self.state.off.add(machine.name)
        self.env.lab.power_off(machine.name)

    def _pull_cables(self, machine: Machine, networks: str) -> None:
        self._mark_unplugged(machine, networks)
        machine.cable(plugged=False, networks=_NETWORKS[networks])

    def _lose_frames(self, machine: Machine, detail: str) -> None:
        networks, direction = detail.split()
        if direction == "both":
            self._mark_unplugged(machine, networks)
        else:
            self.state.impaired.add(machine.name)
        machine.drop(_DIRECTIONS[direction], networks=_NETWORKS[networks])

    def _mark_unplugged(self, machine: Machine, networks: str) -> None:
        self.state.unplugged |= {(machine.name, NETWORKS[n]) for n in _NETWORKS[networks]}

    def _partition(self, machine: Machine, other_role: str) -> None:
        other = self.resolve(other_role)
        if other == machine.name:
            raise LabError("there is no other side")
        self.state.partitioned.add(frozenset((machine.name, other)))
        self.env.lab.partition([machine.name], [other])

    # ------------------------------------------------------------ Process faults

    def _freeze(self, machine: Machine, role: str) -> None:
        self.state.impaired.add(machine.name)
        if role in ("hasys", "guard"):
            self.state.unguarded = True
            self.state.frozen_guards.add(machine.name)
        if machine.name == "w" and role in ("agent", "guard"):
            role = "store"
        self.frozen_pids += machine.freeze(*(() if role == "hasys" else (role,)))

    def _kill(self, machine: Machine, role: str) -> None:
        if machine.name == "w":
            role = "witness" if role == "node" else "store"
        self.state.unguarded |= role == "guard"
        machine.kill(role)

    def _kill_all(self, machine: Machine, _: str) -> None:
        self.state.unguarded = True
        machine.kill("hasys")

    def _kill_application(self, machine: Machine, _: str) -> None:
        machine.kill_all(str(app.__file__))

    def _burn_processor(self, machine: Machine, _: str) -> None:
        self.busy_loops += [machine.spawn("sh", "-c", "while :; do :; done") for _ in range(2)]

    # ------------------------------------------------------------ Operator actions

    def _flush_ruleset(self, machine: Machine, _: str) -> None:
        if machine.name in self.state.frozen_guards:
            raise LabError("its guard is frozen")
        machine.run("nft", "flush", "ruleset")

    def _delete_address(self, machine: Machine, _: str) -> None:
        with suppress(LabError):  # The address may be absent.
            machine.run("ip", "addr", "del", f"{VIP}/24", "dev", "eth0")

    def _add_address(self, machine: Machine, _: str) -> None:
        with suppress(LabError):  # The address may already exist.
            machine.run("ip", "addr", "add", f"{VIP}/24", "dev", "eth0")

    def _switchover(self, machine: Machine, _: str) -> None:
        self._spawn_command("switchover", "web", "--to", machine.name)

    def _spawn_command(self, *argv: str) -> None:
        self.commands.append(self.env.lab.client.spawn(*self.env.cluster.command(*argv)))

    def _write(self, _machine: Machine, _: str) -> None:
        """Write an object to the store. The write is checked later only if it was acknowledged."""
        self.write_count += 1
        name = f"w{self.write_count}"
        with suppress(LabError):
            self.env.cluster.hasys("apply", "-f", "-", feed=note_manifest(name), timeout=15)
            self.acknowledged.append(name)
