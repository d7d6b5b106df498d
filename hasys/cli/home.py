"""Is this the machine that a node's folder is for? A copy of it elsewhere would be the same member twice.

A node reaches others only from its own addresses, so one of them must be on this machine. Addresses also come late
(DHCP, a link that is down at boot), so a process waits for the first one instead of ending. Whoever saw one since the
boot does not ask again: what runs here is ours, and a lost network is no reason to leave it alone.
"""

from __future__ import annotations

import contextlib
import ipaddress
import socket
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.reading import load
from hasys.files import replace_file
from hasys.netlink import RouteNetlink
from hasys.procfs import boot_id

POLL_SECONDS = 0.5
"""Seconds between two looks at the addresses of this machine."""
_MARKER_FILE = "at-home"
"""File of the run directory, which no copy of the folder brings along: the boot in which an address was seen."""


def filter_local_addresses(addresses: Iterable[str]) -> list[str]:
    """Those that are on an interface of this machine, ready or not. Asking the kernel to bind one proves nothing: with
    ``ip_nonlocal_bind`` it binds them all."""
    parsed = {address: ipaddress.ip_address(address.partition("%")[0]) for address in addresses}
    try:
        with contextlib.closing(RouteNetlink()) as route:
            local = {ipaddress.ip_address(entry.address) for entry in route.addresses()}
    except OSError:  # a container that may not ask: who can bind it has it
        return [address for address in parsed if _can_bind(address)]
    return [address for address, value in parsed.items() if value in local or value.is_loopback]


def load_local_members(files: Iterable[Path]) -> list[NodeConfig]:
    """Of these node.yaml, the ones whose member has an address of this machine. Raises ``ConfigRefused``."""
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
    """Return when this machine has, or had since its boot, an address of the node. Says once why it waits."""
    marker, boot = config.run_dir / _MARKER_FILE, boot_id()
    if marker.exists() and marker.read_text().strip() == boot:
        return
    logged = False
    while not find_local(config.me.addresses):
        if not logged:
            log(describe_wrong_machine(config))
            logged = True
        sleep(POLL_SECONDS)
    with contextlib.suppress(OSError):  # then the next process looks again
        replace_file(marker, boot.encode())


def describe_wrong_machine(config: NodeConfig) -> str:
    """Why a node does not start here, and what to do in each case."""
    return (
        f"{config.name} does not start: this machine has none of its addresses ({', '.join(config.me.addresses)}). "
        f"If {config.path.parent} is a copy of another machine's folder, remove it here: two machines must not be "
        f"{config.name}. If this is {config.name}, it starts as soon as one of them is on an interface; behind NAT, "
        "name the address that the machine itself has"
    )
