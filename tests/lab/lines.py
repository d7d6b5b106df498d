"""Long lines: what lies between a site and another one far away, with its delay, its losses and its width.

The port of a machine at the end of such a line stands on a bridge of its own. A relay in user space
(:mod:`tests.lab.relay`) carries its frames to and from the bridge where everybody else is. So every other fault of the
switch works as ever, and the observer sees that machine as at once as any.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hasys import cgroup
from hasys.lab.registry import Record
from hasys.lab.shell import LabError
from hasys.lab.switch import NETWORKS, Direction, Switch, port_name


@dataclass(frozen=True, slots=True)
class Way:
    """What a line does to the frames of one direction."""

    delay: float = 0.0
    """Seconds."""
    loss: float = 0.0
    """Share of the frames, 1: cut."""
    rate: float = 0.0
    """Bytes per second; 0: as fast as it goes."""


@dataclass
class Line:
    """The line to one machine. Made by :meth:`LongSwitch.lay`."""

    machine: str
    laid: Way
    relay: subprocess.Popen[str]

    def change(self, way: Way) -> None:
        """From now on it is like that, both ways."""
        self.laid = way
        self.heal()

    def cut(self, direction: Direction = Direction.BOTH) -> None:
        """Lose everything that the machine says (OUT), that it should hear (IN), or both, until :meth:`heal`."""
        cut = Way(self.laid.delay, 1.0, self.laid.rate)
        if direction is not Direction.IN:
            self._configure("near", cut)
        if direction is not Direction.OUT:
            self._configure("far", cut)

    def heal(self) -> None:
        """As it was laid or changed last."""
        self._configure("near", self.laid)
        self._configure("far", self.laid)

    def _configure(self, to: str, way: Way) -> None:
        assert self.relay.stdin
        self.relay.stdin.write(json.dumps({"to": to, "delay": way.delay, "loss": way.loss, "rate": way.rate}) + "\n")
        self.relay.stdin.flush()
        self.await_answer()

    def await_answer(self) -> None:
        """Raises :class:`LabError`."""
        assert self.relay.stdout
        if not self.relay.stdout.readline():
            raise LabError(f"the line to {self.machine} is gone")


class LongSwitch(Switch):
    """A switch from which long lines may lead to some machines."""

    def __init__(self, record: Record) -> None:
        super().__init__(record.netns("switch"))
        self._record = record
        self.lines: dict[str, Line] = {}

    def lay(self, machine: str, way: Way, observer: str) -> Line:
        """The machine is far away from now on, switched on or not. ``observer``: the MAC address for which there is no
        distance."""
        ports = [port_name(machine, network) for network in range(len(NETWORKS))]
        relay_cgroup = self._record.cgroup / "lines"
        relay_cgroup.mkdir(exist_ok=True)
        ends = [end for port in ports for end in (_near(port), _far(port))]
        argv = [sys.executable, "-m", "tests.lab.relay", str(len(self.lines)), observer, *ends]
        relay = subprocess.Popen(
            ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(relay_cgroup / "cgroup.procs"), "ip", "netns", "exec", self.netns,
             *argv],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True,
        )  # fmt: skip
        line = Line(machine, way, relay)
        line.await_answer()
        for bridge, port in zip(NETWORKS, ports, strict=True):
            self._run_ip(
                [
                    f"link add {_site(port)} type bridge stp_state 0 forward_delay 0 mcast_snooping 0",
                    f"link set {_site(port)} up",
                    f"link set {_far(port)} master {_site(port)}",
                    f"link set {_near(port)} master {bridge}",
                    f"link set {_far(port)} up",
                    f"link set {_near(port)} up",
                ]
            )
        line.heal()
        self.lines[machine] = line
        return line

    def connect(self, machine: str, network: int, netns: str, mac: str) -> None:
        super().connect(machine, network, netns, mac)
        if machine in self.lines:
            port = port_name(machine, network)
            self._run_ip([f"link set {port} master {_site(port)}"])

    def drop(self, ports: Sequence[str], direction: Direction) -> None:
        super().drop([self._main_bridge_port(port) for port in ports], direction)

    def cut(self, pairs: Iterable[tuple[str, str]]) -> None:
        super().cut((self._main_bridge_port(a), self._main_bridge_port(b)) for a, b in pairs)

    def heal(self) -> None:
        """Lines are as they were laid, too."""
        super().heal()
        for line in self.lines.values():
            line.heal()

    def close(self) -> None:
        """Before the lab removes its processes."""
        cgroup.kill(self._record.cgroup / "lines")
        for line in self.lines.values():
            line.relay.communicate()

    def _main_bridge_port(self, port: str) -> str:
        """Through which port everybody else sees that machine."""
        return _near(port) if port.rpartition(".")[0] in self.lines else port


def _near(port: str) -> str:
    return f"{port}-near"


def _far(port: str) -> str:
    return f"{port}-far"


def _site(port: str) -> str:
    return f"{port}-site"
