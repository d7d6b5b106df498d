"""Emulated WAN links between sites, with delay, packet loss and limited bandwidth.

The switch port of a remote machine is on a separate bridge. A relay in user space (:mod:`tests.support.lab.relay`)
forwards frames between that bridge and the main one. All other faults of the switch therefore still work, and the
observer sees the remote machine without delay.
"""

import json
import subprocess
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hasys.lab.registry import Record
from hasys.lab.shell import LabError
from hasys.lab.switch import NETWORKS, Direction, Switch, port_name
from hasys.linux import cgroup


@dataclass(frozen=True, slots=True)
class Way:
    """The impairments of one direction of a WAN link."""

    delay: float = 0.0
    """The one-way delay in seconds."""
    loss: float = 0.0
    """The fraction of frames that are lost. At 1, the link is cut."""
    rate: float = 0.0
    """The bandwidth in bytes per second, or 0 for no limit."""


@dataclass
class Line:
    """The WAN link to one machine. :meth:`LongSwitch.lay` creates it."""

    machine: str
    laid: Way
    relay: subprocess.Popen[str]

    def change(self, way: Way) -> None:
        """Apply new impairments to both directions."""
        self.laid = way
        self.heal()

    def cut(self, direction: Direction = Direction.BOTH) -> None:
        """Drop all frames that the machine sends (OUT), receives (IN), or both, until :meth:`heal` is called."""
        cut = Way(self.laid.delay, 1.0, self.laid.rate)
        if direction is not Direction.IN:
            self._configure("near", cut)
        if direction is not Direction.OUT:
            self._configure("far", cut)

    def heal(self) -> None:
        """Restore the impairments with which the link was created or last changed."""
        self._configure("near", self.laid)
        self._configure("far", self.laid)

    def _configure(self, to: str, way: Way) -> None:
        assert self.relay.stdin
        self.relay.stdin.write(json.dumps({"to": to, "delay": way.delay, "loss": way.loss, "rate": way.rate}) + "\n")
        self.relay.stdin.flush()
        self.await_answer()

    def await_answer(self) -> None:
        """Wait for the relay's next acknowledgement. Raises :class:`LabError` if the relay has exited."""
        assert self.relay.stdout
        if not self.relay.stdout.readline():
            raise LabError(f"the line to {self.machine} is gone")


class LongSwitch(Switch):
    """A switch that can connect some machines through WAN links."""

    def __init__(self, record: Record) -> None:
        super().__init__(record.netns("switch"))
        self._record = record
        self.lines: dict[str, Line] = {}

    def lay(self, machine: str, way: Way, observer: str) -> Line:
        """Put a machine behind a WAN link, whether or not it is powered on.

        ``observer`` is the MAC address whose frames bypass the impairments.
        """
        ports = [port_name(machine, network) for network in range(len(NETWORKS))]
        relay_cgroup = self._record.cgroup / "lines"
        relay_cgroup.mkdir(exist_ok=True)
        ends = [end for port in ports for end in (_near(port), _far(port))]
        argv = [sys.executable, "-m", "tests.support.lab.relay", str(len(self.lines)), observer, *ends]
        relay = subprocess.Popen(
            ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(relay_cgroup / "cgroup.procs"),
             "ip", "netns", "exec", self.netns, *argv],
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
        """Remove all faults of the switch, and restore every WAN link."""
        super().heal()
        for line in self.lines.values():
            line.heal()

    def close(self) -> None:
        """Stop the relays. Call this before the lab kills its processes."""
        cgroup.kill(self._record.cgroup / "lines")
        for line in self.lines.values():
            line.relay.communicate()

    def _main_bridge_port(self, port: str) -> str:
        """Return the port through which the other machines reach the machine on ``port``."""
        return _near(port) if port.rpartition(".")[0] in self.lines else port


def _near(port: str) -> str:
    return f"{port}-near"


def _far(port: str) -> str:
    return f"{port}-far"


def _site(port: str) -> str:
    return f"{port}-site"
