"""Find and start the vip-manager that moves an address with Patroni's leader.

The functions block, and raise ``Refused``.
"""

import ipaddress
import re
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

import yaml

from hasys.features.migration.adoption import units
from hasys.features.migration.adoption.patroni.installation import find_active_units, read_unit
from hasys.linux.netlink import IFA_F_PERMANENT, InterfaceAddress, RouteNetlink
from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import commands, systemd
from hasys.util.waiting import wait_until

IP_TIMEOUT_SECONDS = 60.0
LOOPBACK_LIFETIME_SECONDS = 4
"""The time that vip-manager has to read the leader key. It is far shorter than a failover of Patroni."""
_LOOPBACK_INDEX = 1
_OPTION = re.compile(r" --?([\w-]+)[= ]([^\s;-]\S*)")
_FORMER_NAMES = {
    "mask": "netmask",
    "iface": "interface",
    "key": "trigger-key",
    "type": "dcs-type",
    "hosting-type": "manager-type",
}


@dataclass(frozen=True, slots=True)
class VipManager:
    unit: str
    address: str
    """The address with its prefix length."""
    interface: str


def find_vip_managers(scope: str) -> list[VipManager]:
    """Return the running instances that follow the leader of the cluster ``scope``."""
    return read_vip_managers(find_active_units("*vip-manager*"), scope)


def read_vip_managers(names: Iterable[str], scope: str) -> list[VipManager]:
    """Return the instances among these units that follow the leader of the cluster ``scope``."""
    found = (_parse_settings(unit, _read_settings(unit), scope) for unit in names)
    return [manager for manager in found if manager is not None]


def start_on_leader(manager: VipManager) -> None:
    """Start vip-manager on the node that has its address, without the loss of a packet.

    vip-manager removes the address when it starts, and adds it again once it has read the leader key. The address is
    therefore also on the loopback interface in that time. It expires there by itself if this process is killed.
    """
    address = strip_prefix_length(manager.address)
    before = _find_assignments(address)
    if not before or _is_permanent_on_loopback(address) or units.is_active(manager.unit):
        systemd.control("start", "--", manager.unit)
        return
    lifetime = ["valid_lft", str(LOOPBACK_LIFETIME_SECONDS), "preferred_lft", str(LOOPBACK_LIFETIME_SECONDS)]
    commands.run(["ip", "address", "replace", address, "dev", "lo", *lifetime], timeout=IP_TIMEOUT_SECONDS)
    try:
        systemd.control("start", "--", manager.unit)
        wait_until(lambda: bool(_find_assignments(address) - before), LOOPBACK_LIFETIME_SECONDS, 0.1)
    finally:
        commands.run(["ip", "address", "flush", "dev", "lo", "to", address], timeout=IP_TIMEOUT_SECONDS, check=False)


def _find_assignments(address: str) -> set[InterfaceAddress]:
    """Return the assignments outside the loopback interface. One that was added again differs in its creation time."""
    with closing(RouteNetlink()) as rtnetlink:
        return {entry for entry in rtnetlink.addresses() if entry.address == address and entry.index != _LOOPBACK_INDEX}


def _is_permanent_on_loopback(address: str) -> bool:
    """Return whether the user has put the address on the loopback interface, for example for direct routing."""
    with closing(RouteNetlink()) as rtnetlink:
        return any(
            (entry.index, entry.address) == (_LOOPBACK_INDEX, address) and entry.flags & IFA_F_PERMANENT
            for entry in rtnetlink.addresses()
        )


def _read_settings(unit: str) -> Mapping[str, str]:
    """Return the settings under their present names. Options override variables, which override the file."""
    properties, environment = read_unit(unit)
    options = dict(_OPTION.findall(properties.get("ExecStart", "").partition("argv[]=")[2].partition(" ; ")[0]))
    variables = {name[4:].lower().replace("_", "-"): value for name, value in environment.items() if name[:4] == "VIP_"}
    stored: object = {}
    if path := options.get("config") or variables.get("config"):
        with suppress(OSError, yaml.YAMLError):  # The address is then reported as unknown.
            stored = yaml.safe_load(Path(path).read_text("utf-8", "replace"))
    return {
        _FORMER_NAMES.get(name, name): str(value)
        for source in (stored if isinstance(stored, dict) else {}, variables, options)
        for name, value in source.items()
        if value
    }


def _parse_settings(unit: str, settings: Mapping[str, str], scope: str) -> VipManager | None:
    key = settings.get("trigger-key", "")
    follows_leader = key in ("", "/leader", "/primary") or key.endswith(f"/{scope}/leader")
    if not follows_leader and key.endswith("/leader"):
        return None  # It belongs to another cluster.
    with suppress(ValueError):
        address = ipaddress.ip_interface(f"{settings.get('ip')}/{settings.get('netmask')}")
        if settings.get("manager-type", "basic") == "basic" and follows_leader:
            return VipManager(unit, str(address), settings.get("interface", ""))
    raise Refused(
        msg(
            "adopt_patroni.vip_manager_unknown",
            t"{unit} does not put a plain address on the leader's interface, so hasys cannot take it over; stop that "
            t"unit, and add the address to the group after the adoption",
        )
    )
