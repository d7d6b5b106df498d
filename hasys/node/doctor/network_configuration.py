"""The doctor's checks of this machine's network managers, and of the addresses and rules that it loads at boot.

NetworkManager copies all addresses of an interface that it did not configure into a temporary profile, and saves that
profile as soon as it is modified. A virtual IP can therefore be saved without an administrator ever typing it.
"""

import ipaddress
import re
import shlex
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from hasys.config import NodeConfig
from hasys.linux.procfs import read_value
from hasys.model.coded_messages import msg
from hasys.node.doctor.host_checks import GOOD, WARN, Finding, is_program_running
from hasys.reconciler.cluster import persistent_object_cache
from hasys.resources.spec_defaults import address_of

_PROFILE_FILES = (
    "NetworkManager/system-connections/*", "sysconfig/network-scripts/ifcfg-*", "sysconfig/network/ifcfg-*",
    "systemd/network/*.network", "systemd/network/*.network.d/*.conf", "netplan/*.yaml", "network/interfaces",
    "network/interfaces.d/*",
)  # fmt: skip
"""The files below /etc in which NetworkManager, wicked, systemd-networkd, netplan and ifupdown store addresses."""
_SINGLE_ADDRESS = re.compile(r"""(?im)^[ \t]*(?:address\d*|ipaddr\w*|ipv6addr)[ \t=]+["']?([0-9a-f.:]+)""")
_ADDRESS_LIST = re.compile(r"(?im)^[ \t]*(?:addresses[:=]|ipv6addr_secondaries=|- (?!\w+: ))([^#\n]*)")
_WITH_PREFIX = re.compile(r"(?i)(?<![0-9a-f.:])([0-9a-f.:]+)/\d")
"""An interface's address in a list. The addresses of name servers, which use the same key, have no prefix length."""

_RULESET_FILES = ("nftables.conf", "nftables.d/*", "nftables/*", "nftables/rules/*", "sysconfig/nftables.conf")
"""The files below /etc that the distributions' nftables.service loads or usually includes."""
_OWN_TABLE = re.compile(r"^table \w+ hasys_", re.MULTILINE)
REMOVE_OWN_TABLES = "/^table [a-z]* hasys_/,/^}/d"
"""A sed script that deletes hasys's tables from the output of ``nft list ruleset``."""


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
                t"{path} assigns the virtual IP {address} at boot, even if another node holds it",
            )
            fix = msg(
                "doctor.remove_saved_virtual_ip", t"remove {address} from {path}; only hasys may assign a virtual IP"
            )
            yield Finding(WARN, "network profile", detail, fix)


def _assigned_addresses(text: str) -> Iterator[str]:
    listed = (address for values in _ADDRESS_LIST.findall(text) for address in _WITH_PREFIX.findall(values))
    for address in (*_SINGLE_ADDRESS.findall(text), *listed):
        with suppress(ValueError):
            yield str(ipaddress.ip_address(address))


def check_saved_rulesets(etc: Path = Path("/etc")) -> Iterator[Finding]:
    """Yield a warning for each firewall file that is loaded at boot and contains an nftables table of hasys.

    The tables name every interface. Most kernels refuse the whole file if one of them, such as a bond or a container's
    interface, does not exist yet.
    """
    for path in sorted(path for pattern in _RULESET_FILES for path in etc.glob(pattern) if path.is_file()):
        if _OWN_TABLE.search(read_value(path)):
            detail = msg(
                "doctor.saved_ruleset",
                t"{path} contains tables of hasys; it will not load at boot if one of their interfaces is missing",
            )
            yield Finding(WARN, "firewall", detail, shlex.join(["sed", "-i", REMOVE_OWN_TABLES, str(path)]))


def check_network_managers() -> Iterator[Finding]:
    """Yield a finding for each running network manager.

    These programs remove virtual IPs whenever they configure an interface again. They need no special settings, because
    the agent adds the addresses again as soon as the kernel reports their removal.
    """
    for program in filter(is_program_running, ("systemd-networkd", "NetworkManager")):
        detail = msg("doctor.network_manager_running", "running; hasys restores the virtual IPs that it removes")
        yield Finding(GOOD, program, detail)
