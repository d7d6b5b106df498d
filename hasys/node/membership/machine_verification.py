"""Verify that this machine is the one that a member directory belongs to.

A copy of the directory on another machine would run the same member twice. A node connects to others only from its
configured addresses, so at least one of them must be on this machine. Addresses can appear late (DHCP, a link that is
down at boot), so a process waits for the first one instead of exiting.

Once an address has been seen, the check is skipped until the next boot. The node is then responsible for whatever runs
here, and must keep managing it even if the network is lost.
"""

import contextlib
import ipaddress
import socket
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.portable.host import boot_id
from hasys.portable.sockets import interface_addresses
from hasys.util.files import replace_file

POLL_SECONDS = 0.5
"""Interval between two checks of this machine's addresses."""
_MARKER_FILE = "at-home"
"""The file that records the boot in which an address was seen.

It is in the run directory, so that a copy of the member directory does not include it.
"""


def filter_local_addresses(addresses: Iterable[str]) -> list[str]:
    """Return those of ``addresses`` that are on an interface of this machine, whether or not they are ready.

    The addresses are read from the interfaces. A successful bind proves nothing, because ``ip_nonlocal_bind`` allows
    binding any address.
    """
    parsed = {address: ipaddress.ip_address(address.partition("%")[0]) for address in addresses}
    try:
        local = set(map(ipaddress.ip_address, interface_addresses()))
    except OSError:  # A container may forbid netlink; fall back to binding.
        return [address for address in parsed if _can_bind(address)]
    return [address for address, value in parsed.items() if value in local or value.is_loopback]


def load_local_members(files: Iterable[Path]) -> list[NodeConfig]:
    """Load the node.yaml files and return the members that have an address on this machine.

    Raises ``ConfigRefused``.
    """
    return [config for file in sorted(files) if filter_local_addresses((config := load(file)).me.addresses)]


def _can_bind(address: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True


def wait_for_own_address(
    config: NodeConfig,
    log: Callable[[str], None] = lambda line: print(line, file=sys.stderr, flush=True),
    find_local: Callable[[Iterable[str]], list[str]] = filter_local_addresses,
    sleep: Callable[[float], None] = time.sleep,
) -> None:
    """Wait until this machine has one of the node's addresses, unless it has already had one since boot.

    The reason for waiting is logged once.
    """
    marker, boot = config.run_dir / _MARKER_FILE, boot_id()
    if marker.exists() and marker.read_text().strip() == boot:
        return
    logged = False
    while not find_local(config.me.addresses):
        if not logged:
            log(describe_wrong_machine(config))
            logged = True
        sleep(POLL_SECONDS)
    with contextlib.suppress(OSError):  # Without the marker, the next process checks again.
        replace_file(marker, boot.encode())


def describe_wrong_machine(config: NodeConfig) -> str:
    """Return a message that explains why the node does not start on this machine and what the user can do."""
    return msg(
        "local_member.wrong_machine",
        "{node} cannot start: this machine has none of its addresses ({addresses}). If {path} was copied "
        "from another machine, remove it here, because two machines must not both be {node}. If this "
        "machine is {node}, it starts as soon as one of the addresses is on an interface; behind NAT, "
        "configure the machine's local address",
        node=config.name,
        addresses=", ".join(config.me.addresses),
        path=config.path.parent,
    )
