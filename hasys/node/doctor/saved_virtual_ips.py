"""The doctor's check for virtual IPs in the network configuration that this machine loads at boot.

NetworkManager copies all addresses of an interface that it did not configure into a temporary profile, and saves that
profile as soon as it is modified. A virtual IP can therefore be saved without an administrator ever typing it.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from hasys.config import NodeConfig
from hasys.linux.procfs import read_value
from hasys.model.coded_messages import msg
from hasys.node.doctor.host_checks import WARN, Finding
from hasys.reconciler.cluster import persistent_object_cache
from hasys.resources.spec_defaults import address_of

CHECK = "network profile"
_PROFILE_FILES = (
    "NetworkManager/system-connections/*", "sysconfig/network-scripts/ifcfg-*", "sysconfig/network/ifcfg-*",
    "systemd/network/*.network", "systemd/network/*.network.d/*.conf", "netplan/*.yaml", "network/interfaces",
    "network/interfaces.d/*",
)  # fmt: skip
"""The files below /etc in which NetworkManager, wicked, systemd-networkd, netplan and ifupdown store addresses."""
_SINGLE_ADDRESS = re.compile(r"""(?im)^\s*(?:address\d*|ipaddr\w*|ipv6addr)[ \t=]+["']?([0-9a-f.:]+)""")
_ADDRESS_LIST = re.compile(r"(?im)^\s*(?:addresses[:=]|ipv6addr_secondaries=|- (?!\w+: ))([^#\n]*)")
_WITH_PREFIX = re.compile(r"(?i)([0-9a-f.:]+)/\d")
"""An interface's address in a list. The addresses of name servers, which use the same key, have no prefix length."""


def check_saved_virtual_ips(config: NodeConfig) -> Iterator[Finding]:
    """Yield a warning for each saved virtual IP of the cluster, according to the agent's disk cache."""
    objects = persistent_object_cache.read_objects(config)
    return find_saved({address_of(obj.virtual_ip.spec) for obj in objects if obj.HasField("virtual_ip")})


def find_saved(addresses: Collection[str], etc: Path = Path("/etc")) -> Iterator[Finding]:
    """Yield a warning for each file below ``etc`` that assigns one of ``addresses`` to an interface."""
    for path in sorted(path for pattern in _PROFILE_FILES for path in etc.glob(pattern) if path.is_file()):
        for address in sorted(set(_assigned_addresses(read_value(path))).intersection(addresses)):
            detail = msg(
                "doctor.saved_virtual_ip",
                "{path} assigns the virtual IP {address} at boot, even if another node holds it",
                path=path,
                address=address,
            )
            fix = msg(
                "doctor.remove_saved_virtual_ip",
                "remove {address} from {path}; only hasys may assign a virtual IP",
                address=address,
                path=path,
            )
            yield Finding(WARN, CHECK, detail, fix)


def _assigned_addresses(text: str) -> Iterator[str]:
    listed = (address for values in _ADDRESS_LIST.findall(text) for address in _WITH_PREFIX.findall(values))
    for address in (*_SINGLE_ADDRESS.findall(text), *listed):
        with suppress(ValueError):
            yield str(ipaddress.ip_address(address))
