"""Translate ``<vip>``: the virtual addresses of a module, and the load balancing rules of a farm."""

import ipaddress
from collections.abc import Sequence
from typing import Any

from hasys.api.schema import string_formats
from hasys.features.migration.importing.result import ImportResult, to_dns_label
from hasys.features.migration.importing.safekit.document import Element, is_placeholder
from hasys.model.coded_messages import msg
from hasys.model.virtual_mac import is_unicast_mac

_Address = ipaddress.IPv4Interface | ipaddress.IPv6Interface

_MAX_STICKY_PORTS = 64


def find_address_macros(root: Element, given: Sequence[str]) -> dict[str, str]:
    """Return the values that the ``given`` addresses supply for macros, which scripts and checks may use too."""
    elements = [
        element
        for interface in root.take_all("service", "vip", "interface_list", "interface")
        for tag in ("real_interface", "virtual_interface")
        for element in interface.take_all(tag, "virtual_addr")
    ]
    written = {_parse_ip(element.attributes.get("addr", "")) for element in elements}
    spare = [ip for ip in dict.fromkeys(str(ipaddress.ip_interface(text).ip) for text in given) if ip not in written]
    macros: dict[str, str] = {}
    for element in elements:
        value, names = element.attributes.get("addr", ""), element.unset_macros.get("addr", [])
        if spare and not _parse_ip(value) and macros.keys().isdisjoint(names):
            ip = spare.pop(0)
            if len(names) == 1 and is_placeholder(value):
                macros[names[0]] = ip
    return macros


def add_addresses(
    result: ImportResult, service: Element, group: str, group_spec: dict[str, Any], given: Sequence[str]
) -> dict[str, str]:
    """Add the virtual IPs, and return the name of the resource for each address.

    A ``given`` address supplies the prefix length of the same address in the file. Each of the others replaces a host
    name or an empty value, or else is added.
    """
    is_farm = group_spec.get("mode") == "Farm"
    interfaces = service.take_all("vip", "interface_list", "interface")
    written = {_parse_ip(element.attributes.get("addr", "")) for top in interfaces for element in top.walk()}
    by_ip = {str(address.ip): address for address in map(ipaddress.ip_interface, given)}
    spare = [address for ip, address in by_ip.items() if ip not in written]
    names: dict[str, str] = {}

    def add(address: _Address, settings: dict[str, Any]) -> None:
        name = to_dns_label(f"ip-{address.ip}", "ip")
        names[str(address.ip)] = result.add_object("VirtualIP", name, {"address": str(address), **settings}, group)

    checks = [interface.take_choice("check", "on", "off") for interface in interfaces]
    if set(checks) == {"off"}:
        group_spec["network"] = {"lost": "Never"}
    for interface, check in zip(interfaces, checks, strict=True):
        if check == "off" and "on" in checks:
            interface.attributes["check"] = check  # The setting applies to the whole group, so report this one.
        common = _translate_interface(interface)
        for parent in (*interface.take_all("real_interface"), *interface.take_all("virtual_interface")):
            mac = ""
            for element in parent.take_all("virtual_addr"):
                element.take_choice("where", "alias" if is_farm else "one_side_alias")
                element.take_choice("check", "on")
                address = _resolve(result, element, by_ip, spare)
                if address is None:
                    result.lacks_address = True
                    continue
                error = string_formats.check_ip_prefix(str(address))
                result.lacks_address |= bool(error)
                if str(address.ip) in names:
                    error = msg("import_safekit.duplicate", "this is already defined")
                if error:
                    element.skip_reason = error
                    continue
                mac = mac or ("" if is_farm else _virtual_mac(parent, address))
                add(address, {**common, **({"virtualMAC": mac} if mac else {})})
            parent.take_choice("type", "vmac_directed")
    for address in spare:
        add(address, {})
    if is_farm:
        _translate_load_balancing(result, service, group_spec)
    return names


def _translate_interface(interface: Element) -> dict[str, Any]:
    settings: dict[str, Any] = {}
    if "name" in interface.attributes and not string_formats.check_interface(interface.attributes["name"]):
        settings["interface"] = interface.take("name")
    if interface.take_choice("arpreroute", "off", "on") == "on":
        settings["announceInterval"] = f"{interface.take_seconds('arpinterval', 60):g}s"
    return settings


def _parse_ip(text: str) -> str:
    return "" if string_formats.check_ip_address(text) else str(ipaddress.ip_address(text))


def _resolve(
    result: ImportResult, element: Element, by_ip: dict[str, _Address], spare: list[_Address]
) -> _Address | None:
    """Return the address of a ``<virtual_addr>`` with its prefix length, or None after noting the reason."""
    ip, netmask = _parse_ip(element.take("addr")), element.take("netmask")
    if not ip and not spare:
        element.skip_reason = msg(
            "import_safekit.address_required", "the value is not an IP address; give the address with --address"
        )
        return None
    if not ip or ip in by_ip:
        return by_ip[ip] if ip else spare.pop(0)
    try:
        return ipaddress.ip_interface(f"{ip}/{netmask}")
    except ValueError:
        address = ipaddress.ip_interface(f"{ip}/{64 if ':' in ip else 24}")
    result.record_behavior_difference(
        msg(
            "import_safekit.prefix_assumed",
            t"SafeKit takes the prefix length from the interface, so {address} is an assumption; correct it with "
            t"--address",
        ),
        element.line,
    )
    return address


def _virtual_mac(parent: Element, first_address: _Address) -> str:
    """Return the MAC address of a ``vmac_invisible`` interface, which by default contains its first IPv4 address."""
    default = (b"\x5a\xfe" + first_address.ip.packed).hex(":") if first_address.version == 4 else ""
    mac = parent.attributes.get("addr", default).lower()
    if parent.attributes.get("type") != "vmac_invisible" or not is_unicast_mac(mac):
        return ""
    parent.take("type")
    parent.take("addr")
    return mac


def _translate_load_balancing(result: ImportResult, service: Element, group_spec: dict[str, Any]) -> None:
    groups = service.take_all("vip", "loadbalancing_list", "group")
    nodes = {node["name"]: node for node in group_spec["nodes"]}
    sticky: set[str] = set()
    has_other_ports = False
    for group in groups:
        group.take("name")
        for rule in group.take_all("rule"):
            is_for_clients = rule.take("proto") != "arp"
            is_sticky, port = rule.take_choice("filter", "on_port", "on_addr") == "on_addr", rule.take("port")
            if is_for_clients and is_sticky:
                sticky.add(port)
            has_other_ports |= is_for_clients and not is_sticky
            rule.take("virtual_addr")
        for cluster in group.take_all("cluster"):
            hosts = {to_dns_label(host.take("name"), ""): host for host in cluster.take_all("host")}
            if len(groups) > 1 or not hosts or not hosts.keys() <= nodes.keys():
                cluster.skip_reason = msg(
                    "import_safekit.weights",
                    "a farm has one weight for each node that --node names; set spec.nodes[].weight",
                )
                continue
            for name, node in nodes.items():
                node["weight"] = hosts[name].take_integer("power", 1, 0, 1000) if name in hosts else 0
    ports = sorted(int(port) for port in sticky if port.isdecimal() and len(port) < 6 and 0 < int(port) < 2**16)
    if has_other_ports and 0 < len(sticky) == len(ports) <= _MAX_STICKY_PORTS:
        group_spec["farm"] = {"stickyPorts": ports}
    elif sticky:
        group_spec["farm"] = {"sticky": True}
    if groups:
        result.record_behavior_difference(
            msg(
                "import_safekit.all_ports",
                "hasys accepts and distributes every port of the address; close the other ports in the firewall",
            ),
            groups[0].line,
        )
