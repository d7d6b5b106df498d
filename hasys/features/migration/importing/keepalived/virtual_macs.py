"""Translate ``use_vmac``, so that neighbors keep the MAC address that they have cached for a virtual IP."""

import re

from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.features.migration.importing.keepalived.setting_tracker import SettingTracker
from hasys.features.migration.importing.result import ImportResult
from hasys.model.coded_messages import msg
from hasys.model.virtual_mac import is_unicast_mac

_MAC_PREFIX = re.compile(r"[0-9a-f]{1,2}(:[0-9a-f]{1,2}){4,5}:?", re.IGNORECASE)


class VirtualMacTranslator:
    """Determines the virtual MAC addresses of a file. Each can belong to only one group."""

    def __init__(self, result: ImportResult, settings: SettingTracker) -> None:
        self._result, self._settings = result, settings
        self._group_by_mac: dict[str, str] = {}

    def mac_for(self, instance: ConfigEntry, address: ConfigEntry, group: str, *, is_on_base_interface: bool) -> str:
        """Return the MAC address that keepalived gives an address of the instance, or "" if it is that of the node."""
        setting, for_all = _last(instance, "use_vmac"), _last(instance, "use_vmac_addr")
        router = _last(instance, "virtual_router_id")
        if router is None or not re.fullmatch(r"[0-9]{1,3}", router_id := "".join(router.words[1:2])):
            return ""
        is_ipv6 = ":" in address.name
        is_same_family = is_ipv6 == _is_ipv6_instance(instance)
        is_requested = for_all is not None or "use_vmac" in address.words[1:]
        if is_requested and not (is_on_base_interface and is_same_family):
            cause, mac = for_all or address, _standard_mac(int(router_id), is_ipv6=is_ipv6)
        elif setting is not None and is_on_base_interface:
            cause, mac = setting, _instance_mac(instance, setting, int(router_id))
        else:
            return ""
        if not is_unicast_mac(mac):
            return ""
        if (owner := self._group_by_mac.setdefault(mac, group)) != group:
            reason = msg(
                "keepalived.virtual_mac_in_use",
                "group {group} already has the MAC address {mac}; set spec.virtualMAC: auto",
                group=owner,
                mac=mac,
            )
            self._settings.mark_untranslated(cause, reason)
            return ""
        for entry in (cause, router, _last(instance, "vmac_xmit_base")):
            if entry is not None:
                self._settings.mark_used(entry)
        self._result.record_behavior_difference(
            msg(
                "keepalived.no_vmac_interface",
                "the virtual MAC address stays, but hasys creates no interface for it; change the firewall rules and "
                "scripts that name that interface",
            ),
            cause.line,
        )
        return mac


def interface_name(instance: ConfigEntry) -> str:
    """Return the name of the interface that ``use_vmac`` creates for the instance, or "" if it creates none."""
    setting, router = _last(instance, "use_vmac"), _last(instance, "virtual_router_id")
    if setting is None:
        return ""
    names = [word for word in setting.words[1:] if word not in ("name", "netlink_notify_msg") and ":" not in word]
    return names[0] if names else "vrrp." + "".join(router.words[1:2] if router else ())


def _instance_mac(instance: ConfigEntry, setting: ConfigEntry, router_id: int) -> str:
    explicit = next((word for word in setting.words[1:] if ":" in word), None)
    if explicit is None:
        return _standard_mac(router_id, is_ipv6=_is_ipv6_instance(instance))
    if not _MAC_PREFIX.fullmatch(explicit):
        return ""
    octets = [int(octet, 16) for octet in explicit.rstrip(":").split(":")]
    return ":".join(f"{octet:02x}" for octet in [*octets, router_id][:6])


def _standard_mac(router_id: int, *, is_ipv6: bool) -> str:
    """Return the MAC address of a virtual router as RFC 5798 defines it."""
    return f"00:00:5e:00:{2 if is_ipv6 else 1:02x}:{router_id:02x}"


def _is_ipv6_instance(instance: ConfigEntry) -> bool:
    addresses = (entry for block in instance.children if block.name == "virtual_ipaddress" for entry in block.children)
    return ":" in next((entry.name for entry in addresses), "")


def _last(instance: ConfigEntry, name: str) -> ConfigEntry | None:
    return next((entry for entry in reversed(instance.children) if entry.name == name), None)
