"""Check whether a firewall on this machine blocks the other members.

firewalld (Red Hat and its derivatives) admits only the ports that it was configured for, and so does ufw (Ubuntu) once
it is enabled. Both can apply different rules to each interface and each source address. This module queries both and
changes nothing.
"""

import functools
import ipaddress
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass

from hasys.api.join.token import JOIN_PORT
from hasys.config import Member
from hasys.linux.netlink import RouteNetlink
from hasys.model.coded_messages import msg
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.util import commands

_TIMEOUT_SECONDS = 10.0
"""Time limit for one firewall command."""
_UFW_RULE = re.compile(r"^(?P<to>\S.*?) +(?P<action>ALLOW|DENY|REJECT|LIMIT) IN +(?P<source>[^#\n]*)", re.MULTILINE)
_RICH_RULE = re.compile(
    r'rule(?: family="\w+")?(?: source address="(?P<source>[^"]+)")?'
    r'(?: port port="(?P<ports>[^"]+)" protocol="(?P<protocol>\w+)"| service name="(?P<service>[^"]+)")? accept'
)
"""The rich rules of firewalld that admit a source address, a port, a service, or a combination of these."""


@dataclass(frozen=True, slots=True)
class _Link:
    """The connection from another member to one address of this machine."""

    interface: str
    local: str
    peer: str
    """The other member's address, or "" if it is not known."""


@dataclass(frozen=True, slots=True)
class _Zone:
    """A zone of firewalld."""

    fields: Mapping[str, Sequence[str]]
    """The values of ``target``, ``interfaces``, ``sources``, ``ports``, ``services`` and so on."""
    rich_rules: Sequence[str]


def check_firewall(member: Member, *extra_ports: str, members: Iterable[Member] = ()) -> Finding | None:
    """Return a finding with the command that opens the node's ports, or None if neither firewall is active.

    ``extra_ports`` are further ports that this node needs, in the form ``5432/tcp``. ``members`` are the cluster's
    members, whose addresses the firewall must admit.
    """
    ports = [f"{member.api_port}/tcp", f"{member.raft_port}/tcp", f"{member.lease_port}/udp"]
    ports += [f"{member.lease_port}/tcp"] if member.runs_groups else []  # For the agents.
    ports = list(dict.fromkeys([*ports, *extra_ports]))
    links = _find_links(member, [other for other in members if other.name != member.name])
    findings = [finding for check in (_check_firewalld, _check_ufw) if (finding := check(links, ports))]
    return next((finding for finding in findings if finding.state != GOOD), next(iter(findings), None))


def _find_links(member: Member, others: Sequence[Member]) -> list[_Link]:
    interfaces: dict[str, str] = {}
    with suppress(OSError), closing(RouteNetlink()) as kernel:  # A container may forbid netlink.
        names = {link.index: link.name for link in kernel.links()}
        interfaces = {entry.address: names.get(entry.index, "") for entry in kernel.addresses()}
    return [
        _Link(interfaces.get(local, ""), local, peer)
        for network, local in enumerate(member.addresses)
        for peer in [other.addresses[network] for other in others if network < len(other.addresses)] or [""]
    ]


def _check_firewalld(links: Sequence[_Link], ports: Sequence[str]) -> Finding | None:
    default_zone = _command_output("firewall-cmd", "--get-default-zone")  # This fails unless firewalld is running.
    zones = _read_zones() if default_zone else {}
    if not zones:
        return None
    # NetworkManager assigns interfaces to zones at run time, so the permanent configuration may not list them.
    zone_of = {link: _find_zone(zones, link) or default_zone for link in links}
    service_ports = functools.cache(_read_service_ports)

    def find_closed(configuration: Mapping[str, _Zone]) -> list[tuple[str, str]]:
        return [
            (name, port)
            for port in ports
            for link, name in zone_of.items()
            if name in configuration and not _zone_admits(configuration[name], link.peer, port, service_ports)
        ]

    closed_now = find_closed(zones)
    closed = closed_now + find_closed(_read_zones("--permanent"))
    options = " ".join(f"--add-port={port}" for port in [f"{JOIN_PORT}/tcp", *ports])
    commands = [f"firewall-cmd --permanent --zone={name} {options}" for name in sorted({name for name, _ in closed})]
    fix = " && ".join([*commands, "firewall-cmd --reload"])
    closed_ports = list(dict.fromkeys(port for _, port in closed))
    if closed and not closed_now:
        detail = msg(
            "doctor.firewall_not_permanent",
            "firewalld will block the other members after a reload or reboot: {ports}",
            ports=", ".join(closed_ports),
        )
        return Finding(WARN, "firewall", detail, fix)
    return _make_finding("firewalld", closed_ports, fix)


def _read_zones(*options: str) -> dict[str, _Zone]:
    zones = {}
    for block in re.split(r"\n(?=\S)", _command_output("firewall-cmd", *options, "--list-all-zones")):
        if block:
            fields = {key: values.split() for key, values in re.findall(r"(?m)^ +([\w-]+):(.*)", block)}
            zones[block.split()[0]] = _Zone(fields, re.findall(r"(?m)^\s+(rule .*?) *$", block))
    return zones


def _read_service_ports(service: str) -> list[str]:
    found = re.search(r"(?m)^ +ports:(.*)", _command_output("firewall-cmd", f"--info-service={service}"))
    return found[1].split() if found else []


def _find_zone(zones: Mapping[str, _Zone], link: _Link) -> str:
    """Return the zone that is bound to the peer's address, or else to the interface, or ""."""
    by_source = (n for n, z in zones.items() if any(_contains(s, link.peer) for s in z.fields.get("sources", ())))
    by_interface = (name for name, zone in zones.items() if link.interface in zone.fields.get("interfaces", ()))
    return next(by_source, "") or next(by_interface, "")


def _zone_admits(zone: _Zone, peer: str, port: str, service_ports: Callable[[str], list[str]]) -> bool:
    if "ACCEPT" in zone.fields.get("target", ()):
        return True
    ranges, services = list(zone.fields.get("ports", ())), list(zone.fields.get("services", ()))
    for rule in filter(None, map(_RICH_RULE.fullmatch, zone.rich_rules)):
        if rule["source"] and peer and not _contains(rule["source"], peer):
            continue
        if rule["service"]:
            services.append(rule["service"])
        else:
            ranges.append(f"{rule['ports']}/{rule['protocol']}" if rule["ports"] else "1-65535")
    return any(_covers_port(entry, port) for entry in ranges) or any(
        _covers_port(entry, port) for service in services for entry in service_ports(service)
    )


def _check_ufw(links: Sequence[_Link], ports: Sequence[str]) -> Finding | None:
    status = _command_output("ufw", "status", "verbose")
    if not status.startswith("Status: active"):
        return None
    rules = list(_UFW_RULE.finditer(status))
    default = "ALLOW" if "allow (incoming)" in status else "DENY"
    actions = [
        (port, next((rule["action"] for rule in rules if _ufw_rule_matches(rule, link, port)), ""))
        for port in ports
        for link in links
    ]
    closed = list(dict.fromkeys(port for port, action in actions if (action or default) != "ALLOW"))
    # The first matching rule decides, so a rule at the end would not override one that blocks the port.
    command = "ufw prepend allow" if any(action not in ("", "ALLOW") for _, action in actions) else "ufw allow"
    return _make_finding("ufw", closed, "; ".join(f"{command} {port}" for port in [f"{JOIN_PORT}/tcp", *ports]))


def _ufw_rule_matches(rule: re.Match[str], link: _Link, port: str) -> bool:
    """Return whether a line of ``ufw status verbose`` applies to a connection.

    Its first column has the form ``[ADDRESS] [PORTS][/PROTOCOL] [(PROFILE)] [(v6)] [on INTERFACE]``, where the address
    can be ``Anywhere``. Its last column has the same form for the source.
    """
    columns = f"{rule['to']} {rule['source']}"
    if bool(re.search(r"\(v6\)|:\w*:", columns)) != (":" in link.local):
        return False
    destination, _, interface = rule["to"].partition(" on ")
    if interface and interface.split()[0] != link.interface:
        return False
    return _ufw_column_matches(destination, link.local, port) and (
        not link.peer or _ufw_column_matches(rule["source"], link.peer, f"0/{port.partition('/')[2]}")
    )


def _ufw_column_matches(column: str, address: str, port: str) -> bool:
    for word in column.partition("(")[0].split():
        value, *protocol = re.split(r"/(?=[a-z])", word)
        if protocol and not port.endswith(f"/{protocol[0]}"):
            return False
        if value != "Anywhere" and not _contains(value, address) and not _covers_port(value, port):
            return False
    return True


def _covers_port(entry: str, port: str) -> bool:
    """Return whether an entry such as ``7411``, ``7410-7413/tcp`` or ``22,7410:7413/tcp`` includes ``port``."""
    numbers, _, protocol = entry.partition("/")
    number, _, port_protocol = port.partition("/")
    ranges = (re.fullmatch(r"(\d+)(?:[:-](\d+))?", part) for part in numbers.split(","))
    return protocol in ("", port_protocol) and any(r and int(r[1]) <= int(number) <= int(r[2] or r[1]) for r in ranges)


def _contains(network: str, address: str) -> bool:
    """Return whether ``network`` is an IP address or network that includes ``address``."""
    try:
        return ipaddress.ip_address(address) in ipaddress.ip_network(network, strict=False)
    except ValueError:
        return False


def _make_finding(name: str, closed: list[str], fix: str) -> Finding:
    if not closed:
        return Finding(
            GOOD, "firewall", msg("doctor.firewall_open", t"{name} allows connections from the other members")
        )
    return Finding(
        WARN,
        "firewall",
        msg(
            "doctor.firewall_closed", "{name} may block the other members: {ports}", name=name, ports=", ".join(closed)
        ),
        fix,
    )


def _command_output(*command: str) -> str:
    """Return the untranslated output of a command, or "" if the program is missing, fails or times out."""
    return commands.output_or_empty(command, timeout=_TIMEOUT_SECONDS).strip()
