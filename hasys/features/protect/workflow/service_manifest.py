"""Render the manifest of a group for an application, or for a service that has no module."""

import json
import re
import shlex
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Interface
from typing import Any

import yaml

from hasys.features.protect.workflow.unit_checks import ask_database, choose_check
from hasys.model.service_protection import (
    BOOT_UNITS_LABEL,
    DATA_LINKS_LABEL,
    FSTAB_LABEL,
    LINKS_LABEL,
    ServiceProfile,
    UnitProfile,
)
from hasys.workflows.per_site_virtual_ips import GroupAddresses

DEFAULT_TIMEOUT_SECONDS = 90
"""The default start and stop timeout of a SystemdUnit."""
STOP_MARGIN_SECONDS = 30
"""The time that the group's other resources get to stop after the service."""
MAX_GROUP_STOP_SECONDS = 3600
MAX_NAME_LENGTH = 63
MAX_RETRIES = 99

_ROUTE_REPLIES = """\
address=$0 table=$1; shift
device=$(ip -4 -o address show to "$address" | { read -r _ name _; echo "$name"; })
{ ip -4 route show scope link; ip -4 route show scope global; } | sed 's/ linkdown//' | while read -r route; do
  case "$route " in *" dev $device "*) route="$(echo "$route" | sed 's/ src [^ ]*//') src $address" ;; esac
  ip route replace table "$table" $route
done
for port; do
  ip rule delete ipproto udp sport "$port" table "$table" 2>/dev/null
  ip rule add from 0.0.0.0/32 ipproto udp sport "$port" table "$table" || exit
done
"""
"""Makes the virtual IP the source of the replies from some UDP ports.

A server with a wildcard socket otherwise replies from the node's own address, and its clients drop such replies. Even
one that asks for the destination of each request may do so: Knot, for a dynamic update. The rule matches only a
datagram for which the server has chosen no source. The kernel removes the routes together with the virtual IP, so a
fence leaves only a rule without effect on that network.
"""
_CHECK_ROUTES = 'test -n "$HASYS_DRILL" || ip -4 route show table "$1" | grep -qF " src $0"'
"""A drill has only the loopback device, and so no route to copy."""
_UNROUTE_REPLIES = (
    'while ip rule delete table "$0" 2>/dev/null; do :; done; ip route flush table "$0" 2>/dev/null; true'
)


def default_group_name(unit: str) -> str:
    """Return the name of a unit as a valid group name."""
    return _to_label(unit.removesuffix(".service").removesuffix(".socket"))[:40].strip("-")


def udp_ports_without_reply_address(profile: ServiceProfile) -> list[int]:
    """Return the ports of the wildcard UDP sockets, whose replies may come from any address of the node."""
    listeners = (*profile.listeners, *(listener for part in profile.parts for listener in part.listeners))
    return sorted({listener.port for listener in listeners if listener.protocol == "udp" and listener.is_wildcard})


def can_route_replies(addresses: GroupAddresses) -> bool:
    """Return whether the group has the one IPv4 address that the routing of UDP replies supports."""
    return isinstance(addresses.address, IPv4Interface) and not addresses.remote_nodes


def render_manifest(
    profile: ServiceProfile,
    group: str,
    nodes: Sequence[str],
    addresses: GroupAddresses | None,
    *,
    both_may_write: bool = False,
) -> str:
    """Return the manifest. The first of the ``nodes`` has the service's data."""
    members = [*_storage(profile, group, nodes[0], both_may_write)]
    if addresses is not None:
        members += _network(profile, group, nodes, addresses)
    if profile.parts:
        members += [*_application(profile, group, members, addresses is not None)]
    else:
        members += [*_lone_service(profile, group, members)]
    if any(kind == "Command" for kind, _, _ in members) and addresses is not None:
        # hasys restores a virtual IP that was removed, but the routes were removed with it.
        command = ["sh", "-c", _CHECK_ROUTES, str(addresses.address.ip), _routing_table(addresses)]
        spec = {"script": {"command": command}, "action": "Restart", "restart": {"resource": f"{group}-replies"}}
        members.append(("Monitor", f"{group}-routes", spec))
    return _dump(profile, group, nodes, members)


def render_parts(
    profile: ServiceProfile, group: str, source: str, *, has_address: bool, both_may_write: bool = False
) -> str:
    """Return a manifest with the paths and units that an existing group gains from the node ``source``."""
    members = [*_storage(profile, group, source, both_may_write)]
    return _dump(profile, group, [source], [*members, *_application(profile, group, members, has_address)])


def _dump(profile: ServiceProfile, group: str, nodes: Sequence[str], members: Sequence[_Member]) -> str:
    group_spec = {
        "nodes": [{"name": node, "priority": 100 - 10 * n} for n, node in enumerate(nodes)],
        "failover": {"stopTimeout": f"{_group_stop_seconds(profile)}s"},
    }
    documents = [
        {"apiVersion": "hasys/v1", "kind": "Group", "metadata": {"name": group}, "spec": group_spec},
        *(
            {"apiVersion": "hasys/v1", "kind": kind, "metadata": _metadata(profile, group, name, spec), "spec": spec}
            for kind, name, spec in members
        ),
    ]
    return yaml.safe_dump_all(documents, sort_keys=False, allow_unicode=True, default_flow_style=None, width=120)


_Member = tuple[str, str, dict[str, Any]]
"""The kind, name and spec of a resource or monitor."""


def _metadata(profile: ServiceProfile, group: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    part = next((part for part in profile.parts if part.unit == spec.get("unit")), None)
    labels = {BOOT_UNITS_LABEL: " ".join(part.boot_units)} if part else {}
    if any(disk.device == spec.get("device") for disk in profile.disks):
        labels = {FSTAB_LABEL: "true", **({LINKS_LABEL: shlex.join(profile.aliases)} if profile.aliases else {})}
    if profile.data_links and (spec.get("path"),) == profile.data_directories[:1]:
        labels = {DATA_LINKS_LABEL: json.dumps(profile.data_links)}
    return {"name": name, "group": group, **({"labels": labels} if labels else {})}


def _group_stop_seconds(profile: ServiceProfile) -> int:
    """Return the time that the longest chain of units may need to stop."""
    chains: dict[str, int] = {}
    for part in profile.parts or (UnitProfile(profile.unit, stop_seconds=profile.stop_seconds),):
        earlier = max((chains[unit] for unit in part.after), default=0)
        chains[part.unit] = earlier + max(part.stop_seconds, DEFAULT_TIMEOUT_SECONDS)
    return min(max(chains.values()) + STOP_MARGIN_SECONDS, MAX_GROUP_STOP_SECONDS)


def _lone_service(profile: ServiceProfile, group: str, earlier: Sequence[_Member]) -> Iterator[_Member]:
    yield "SystemdUnit", f"{group}-service", _unit_spec(profile, [name for _, name, _ in earlier])
    if check := _health_check(profile):
        yield "Monitor", f"{group}-answers", _with_restart(check, f"{group}-service")


def _application(
    profile: ServiceProfile, group: str, earlier: Sequence[_Member], has_address: bool
) -> Iterator[_Member]:
    """Yield the units and their monitors. Each unit waits for all files, because the units share them."""
    taken = {f"{group}-routes", *(name for _, name, _ in earlier)}
    names: dict[str, str] = {}
    for part in profile.parts:
        name = names[part.unit] = _claim_name(f"{group}-{default_group_name(part.unit)}", taken)
        after = [item for kind, item, _ in earlier if part.main_listener or kind not in ("VirtualIP", "Command")]
        spec = _unit_spec(part, [*after, *(names[unit] for unit in part.after)])
        if part.reports_readiness:  # The default would delay each link of the chain by a second.
            spec["restart"] = {"startTime": "0s"}
        is_needed = part.unit == profile.unit or any(part.unit in other.after for other in profile.parts)
        if not (is_needed or part.listeners or part.local_endpoint):
            # Many workers exit after some jobs, and one that fails must not take the whole site down.
            spec |= {"onStartFailure": "Continue", **_worker_restart(part)}
        yield "SystemdUnit", name, spec
        if check := choose_check(part, has_address=has_address, is_front=part.unit == profile.unit):
            yield "Monitor", _claim_name(f"{name}-answers", taken), _with_restart(check, name)


def _worker_restart(part: UnitProfile) -> dict[str, Any]:
    """Repeat a worker only if systemd would, because it may be a task that must run once."""
    restart: dict[str, Any] = {"backoff": f"{part.restart_seconds}s", "startTime": "0s"}
    if part.restart in ("always", "on-success"):
        return {"restart": restart | {"retries": MAX_RETRIES}, "onSuccess": "Repeat"}
    if part.restart == "no":
        restart["retries"] = 0
    return {"restart": restart, "onSuccess": "GiveUp"}


def _claim_name(wanted: str, taken: set[str]) -> str:
    """Return a valid name that is not ``taken``, and add it to that set."""
    stem = wanted[: MAX_NAME_LENGTH - len("-999")].rstrip("-")
    name = next(name for number in range(1, len(taken) + 2) if (name := _numbered(stem, number)) not in taken)
    taken.add(name)
    return name


def _unit_spec(service: ServiceProfile | UnitProfile, after: list[str]) -> dict[str, Any]:
    spec: dict[str, Any] = {"unit": service.unit, "after": after}
    if isinstance(service, UnitProfile) and service.runs_in:
        spec["runsIn"] = list(service.runs_in)
    for field, seconds in (("startTimeout", service.start_seconds), ("stopTimeout", service.stop_seconds)):
        if seconds > DEFAULT_TIMEOUT_SECONDS:
            spec[field] = f"{seconds}s"
    return spec


def _with_restart(check: dict[str, Any], resource: str) -> dict[str, Any]:
    # The delays leave time for a service that opens its port only after it has loaded its data.
    restart = {"resource": resource, "startTime": "60s"}
    # An overloaded machine delays the check itself by seconds, and a restart would only add to the load.
    # A check that lasted a whole interval would skip the next one, and double the time to notice a hang.
    timing = {"timeout": check.get("timeout", "9s"), "interval": "10s", "startDelay": "60s"}
    return {**check, **timing, "action": "Restart", "restart": restart}


def _storage(profile: ServiceProfile, group: str, source: str, both_may_write: bool) -> Iterator[_Member]:
    for number, disk in enumerate(profile.disks, 1):
        mount = {"device": disk.device, "mountPoint": disk.mount_point, "fsType": disk.fs_type}
        options = {"options": list(disk.options)} if disk.options else {}
        yield "SharedDisk", _numbered(f"{group}-disk", number), {**mount, **options}
    for role, paths in (("config", profile.config_directories), ("data", profile.data_directories)):
        for number, path in enumerate(paths, 1):
            spec: dict[str, Any] = {
                "path": path,
                "firstCopy": source,
                **({"bothMayWrite": True} if both_may_write else {}),
            }
            if excluded := [name.removeprefix(f"{path}/") for name in profile.excluded if name.startswith(f"{path}/")]:
                spec["exclude"] = excluded
            yield "ReplicatedDirectory", _numbered(f"{group}-{role}", number), spec
    for number, file in enumerate(profile.files, 1):
        # With its content in the manifest, the file cannot be taken from a node that has the package's default.
        spec = {"path": file.path, "owner": file.owner, "group": file.group, "mode": file.mode, "content": file.content}
        yield "ConfigFile", _numbered(f"{group}-file", number), spec


def _network(profile: ServiceProfile, group: str, nodes: Sequence[str], addresses: GroupAddresses) -> Iterator[_Member]:
    local_nodes = [node for node in nodes if node not in addresses.remote_nodes]
    restriction = {"nodes": local_nodes} if len(local_nodes) < len(nodes) else {}
    yield "VirtualIP", f"{group}-ip", {"address": str(addresses.address), **restriction}
    for site, address in addresses.site_addresses.items():
        if site_nodes := [node for node in addresses.nodes_at(site) if node in nodes]:
            yield "VirtualIP", f"{group}-ip-{site}", {"address": str(address), "nodes": site_nodes}
    if (ports := udp_ports_without_reply_address(profile)) and can_route_replies(addresses):
        table = _routing_table(addresses)
        run = ["sh", "-c", _ROUTE_REPLIES, str(addresses.address.ip), table, *map(str, ports)]
        undo = ["sh", "-c", _UNROUTE_REPLIES, table]
        yield (
            "Command",
            f"{group}-replies",
            {"run": {"command": run}, "undo": {"command": undo}, "after": [f"{group}-ip"]},
        )


def _routing_table(addresses: GroupAddresses) -> str:
    """Return the virtual IP as a number, which no other group can have."""
    return str(int(addresses.address.ip))


def _health_check(profile: ServiceProfile) -> dict[str, Any]:
    listener = profile.main_listener
    if listener is not None and listener.protocol == "tcp":
        return (ask_database(profile.engine, listener.port) or {"tcp": {"port": listener.port}}) | {"atVirtualIP": True}
    return {"process": {"names": [profile.unsupervised_program]}} if profile.unsupervised_program else {}


def _numbered(name: str, number: int) -> str:
    return name if number == 1 else f"{name}-{number}"


def _to_label(text: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")
