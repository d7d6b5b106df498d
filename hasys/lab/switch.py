"""The lab's switch: two networks and their faults, in a separate network namespace.

Ports are named ``<machine>.<network number>``. Silent packet loss is implemented by one nftables table of the *bridge*
family. It drops frames between two ports, so neither end gets any indication. The observer's port is exempt from all
drops, which lets the lab observe an isolated machine.
"""

from collections.abc import Iterable, Sequence
from enum import Enum

from hasys.lab.shell import run

NETWORKS = ("public", "heartbeat")
"""Network 0 is eth0 of every machine, and network 1 is eth1."""

OBSERVER = "observer"

_RULES = f"""
table bridge lab {{
  set from {{ type ifname; }}
  set to {{ type ifname; }}
  set cut {{ type ifname . ifname; }}
  chain forward {{
    type filter hook forward priority 0; policy accept;
    iifname "{OBSERVER}.0" accept
    oifname "{OBSERVER}.0" accept
    iifname @from drop
    oifname @to drop
    iifname . oifname @cut drop
  }}
}}
"""


class Direction(Enum):
    """Which frames are lost, as seen from the machine: outgoing, incoming, or both."""

    OUT = ("from",)
    IN = ("to",)
    BOTH = ("from", "to")


class Switch:
    """One bridge for each network, and the ports of those bridges."""

    def __init__(self, netns: str) -> None:
        self.netns = netns
        self.networks: Sequence[str] = NETWORKS
        """The names of the networks. More can be added before :meth:`create` is called."""

    def create(self) -> None:
        run("ip", "netns", "add", self.netns)
        lines = []
        for bridge in self.networks:
            lines += [
                f"link add {bridge} type bridge stp_state 0 forward_delay 0 mcast_snooping 0",
                f"link set {bridge} up",
            ]
        self._run_ip(lines)
        self._run_nft(_RULES)

    def connect(self, machine: str, network: int, netns: str, mac: str) -> None:
        """Connect a new port to ``eth<network>`` of the machine in ``netns``."""
        port = port_name(machine, network)
        self._run_ip(
            [
                f"link add {port} type veth peer name eth{network} address {mac} netns {netns}",
                f"link set {port} master {self.networks[network]}",
                f"link set {port} up",
            ]
        )

    def disconnect(self, ports: Iterable[str]) -> None:
        """Delete ports together with their veth peers."""
        self._run_ip([f"link del {port}" for port in ports])

    def carrier(self, ports: Iterable[str], up: bool) -> None:
        """Plug in or unplug the cables of these ports in one batch. The machines see their carrier change."""
        self._run_ip([f"link set {port} {'up' if up else 'down'}" for port in ports])

    def drop(self, ports: Sequence[str], direction: Direction) -> None:
        """Silently drop all frames of these ports in ``direction``. The change is atomic."""
        elements = ", ".join(f'"{p}"' for p in ports)
        self._run_nft("".join(f"add element bridge lab {s} {{ {elements} }}\n" for s in direction.value))

    def cut(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Drop every frame that travels from the first port of a pair to the second."""
        elements = ", ".join(f'"{a}" . "{b}"' for a, b in pairs)
        self._run_nft(f"add element bridge lab cut {{ {elements} }}")

    def heal(self) -> None:
        """End all drops and cuts. Unplugged cables stay unplugged."""
        self._run_nft("".join(f"flush set bridge lab {s}\n" for s in ("from", "to", "cut")))

    def _run_ip(self, lines: list[str]) -> None:
        run("ip", "-n", self.netns, "-batch", "-", feed="\n".join(lines) + "\n")

    def _run_nft(self, commands: str) -> None:
        run("ip", "netns", "exec", self.netns, "nft", "-f", "-", feed=commands)


def port_name(machine: str, network: int) -> str:
    return f"{machine}.{network}"
