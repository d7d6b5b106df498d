"""Import a load balancer that has no VRRP instance, whose addresses were in the hosts' own network configuration."""

import ipaddress
from collections.abc import Iterator, Sequence
from contextlib import suppress

from hasys.api.schema import string_formats
from hasys.features.migration.importing.keepalived.addresses import explicit_interface as device_of
from hasys.features.migration.importing.keepalived.addresses import interface_name_error
from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.features.migration.importing.keepalived.setting_tracker import SettingTracker
from hasys.features.migration.importing.result import ImportResult, parse_nodes, to_dns_label
from hasys.model.coded_messages import msg

_GROUP_NAME = "load-balancer"


def add_group(result: ImportResult, settings: SettingTracker, nodes: Sequence[str], interface: str) -> None:
    """Add a group with the addresses of the virtual servers. If there are no addresses, report each server instead."""
    servers = settings.top_level_blocks("virtual_server")
    by_address = {address: entry for server in servers for address, entry in _virtual_addresses(settings, server)}
    if not by_address:
        for item in (*servers, *settings.top_level_blocks("virtual_server_group")):
            settings.mark_block_used(item)
            settings.mark_untranslated(
                item,
                msg(
                    "keepalived.server_without_address",
                    "no address is specified; add a vrrp_instance with the address that clients use, and import again",
                ),
            )
        return
    group = result.add_object("Group", _GROUP_NAME, {"nodes": parse_nodes(nodes)})
    static = {entry.name: entry for block in settings.top_level_blocks("static_ipaddress") for entry in block.children}
    for address, entry in by_address.items():
        static_entry = next((item for text, item in static.items() if text.partition("/")[0] == address), None)
        cidr, device = f"{address}/{ipaddress.ip_address(address).max_prefixlen}", interface
        if static_entry is not None:
            settings.mark_used(static_entry)
            cidr = cidr if string_formats.check_ip_prefix(static_entry.name) else static_entry.name
            device = device_of(static_entry) or interface
        device = "eth0" if interface_name_error(device) else device
        result.add_object(
            "VirtualIP", to_dns_label(f"ip-{address}", "ip"), {"address": cidr, "interface": device}, group
        )
        result.record_behavior_difference(
            msg(
                "keepalived.address_without_instance",
                "{address} has no vrrp_instance and will be only on the Active node, on {interface}; change "
                "the interface if it is wrong, and remove the address from the hosts' own network configuration",
                address=address,
                interface=device,
            ),
            entry.line,
        )


def _virtual_addresses(settings: SettingTracker, server: ConfigEntry) -> Iterator[tuple[str, ConfigEntry]]:
    """Yield the addresses of a virtual server, or of the ``virtual_server_group`` that it names, with their entries."""
    candidates = [(server.words[1:], server)]
    if server.words[1:2] == ("group",):
        server_groups = [
            block
            for block in settings.top_level_blocks("virtual_server_group")
            if block.words[1:2] == server.words[2:3]
        ]
        candidates = [(line.words, line) for block in server_groups[-1:] for line in block.children]
    for words, entry in candidates:
        with suppress(ValueError):
            address = ipaddress.ip_address(words[0] if words else "")
            if not string_formats.check_ip_prefix(f"{address}/{address.max_prefixlen}"):
                yield str(address), entry
