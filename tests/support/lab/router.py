"""A Linux router on the lab's public network, for the policy ``gateway``."""

from pathlib import Path

from hasys.lab.machine import Machine
from hasys.lab.shell import in_netns
from tests.support.lab.instrumented import Lab

ROUTER = "10.77.0.254"
GATEWAY_OPTIONS = ("--policy", "gateway", "--router", ROUTER, "--yes")
"""The options of ``hasys init`` for a pair that uses the :class:`Router`."""
LAND_FILTER = " ".join(f"ip saddr 10.77.0.{host} ip daddr 10.77.0.{host} drop;" for host in (1, 2))
"""Rules for :meth:`Router.filter` that drop the packets which n1 and n2 address to themselves."""


def set_sysctl(machine: Machine, key: str, value: int) -> None:
    """Set a network parameter of a machine, such as ``ipv4/ip_forward``."""
    in_netns(machine.netns, lambda: Path("/proc/sys/net", key).write_text(str(value)))


class Router:
    """A machine with the address :data:`ROUTER` that forwards IPv4 packets and sends ICMP redirects."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self.machine = lab.machine("router", 254)
        self._enable_forwarding()

    def power_off(self) -> None:
        self._lab.power_off(self.machine.name)

    def power_on(self) -> None:
        """Boot the router with its original MAC address and without filters."""
        self._lab.power_on(self.machine.name)
        self._enable_forwarding()

    def restore(self) -> None:
        """Undo every change to the router. Packet loss on the switch ends with :meth:`Lab.heal`."""
        if not self.machine.on:
            self.power_on()
        self.machine.cable(plugged=True)
        self.machine.run("nft", "flush", "ruleset")
        self.machine.run("ip", "neigh", "flush", "dev", "eth0")
        self.set_mac(self.machine.mac())
        self._enable_forwarding()

    def set_mac(self, mac: str) -> None:
        self.machine.run("ip", "link", "set", "eth0", "address", mac)

    def filter(self, rules: str) -> None:
        """Apply nftables rules to the forwarded packets until :meth:`restore` is called."""
        table = f"table ip acl {{ chain forward {{ type filter hook forward priority 0; {rules}\n}}\n}}\n"
        self.machine.run("nft", "-f", "-", feed=table)

    def _enable_forwarding(self) -> None:
        for key, value in (("ip_forward", 1), ("conf/all/send_redirects", 1), ("conf/all/rp_filter", 0)):
            set_sysctl(self.machine, f"ipv4/{key}", value)
