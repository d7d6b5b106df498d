"""Read a running Patroni cluster and build the plan of its adoption. Nothing is changed."""

import ipaddress
import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from hasys.features.migration.adoption import units
from hasys.features.migration.adoption.patroni import plan
from hasys.features.migration.adoption.patroni.installation import (
    Installation,
    find_active_units,
    lookup,
    read_installation,
)
from hasys.features.migration.adoption.patroni.plan import LiveCluster, Member, StepSettings
from hasys.features.migration.adoption.patroni.rest_api import RestApi
from hasys.features.migration.adoption.patroni.vip_manager import find_vip_managers
from hasys.features.migration.adoption.product import AdoptionPlan, Inspection
from hasys.features.migration.importing.patroni import translate
from hasys.features.migration.importing.result import ImportResult
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.model.postgresql_endpoints import has_wildcard_for, split_list
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.local_instance_discovery import (
    PostgresCluster,
    find_cluster,
    query_setting,
    setpriv_prefix,
)
from hasys.util import name_service


def inspect(inspection: Inspection) -> AdoptionPlan:
    """Return the plan. Raise ``Refused`` if there is no Patroni that could be read."""
    installation = read_installation(inspection.unit or _find_unit(), inspection.config)
    cluster = _read_cluster(installation, inspection.members)
    members = sorted((m for m in cluster.members if m.node), key=lambda m: (not m.is_leader, m.node))
    nodes = list(dict.fromkeys(member.node for member in members))
    adoption = AdoptionPlan(ImportResult(), nodes=nodes, obstacles=list(plan.find_obstacles(cluster)))
    if not (members and members[0].is_leader):
        return adoption
    try:
        managers = find_vip_managers(str(installation.config.get("scope")))
        adoption.result = translate(
            installation.text,
            sorted(nodes, key=lambda node: node != inspection.node),  # The file belongs to the first node.
            dynamic=json.dumps(cluster.dynamic, indent=1),
            leader=nodes[0],
            tags={member.node: member.tags for member in members},
            find_server=None,
        )
        database = next(entry for entry in adoption.result.objects if entry["kind"] == "PostgreSQL")
        server = locate_server(installation.data, database["spec"]["cluster"])
        values = _read_values(server)
    except HasysError as e:
        adoption.obstacles.append(str(e))
        return adoption
    database["spec"]["patroniChecks"] = plan.build_checks_spec(cluster)
    group = database["metadata"]["group"]
    for manager in managers:
        spec = {"address": manager.address, "after": [database["metadata"]["name"]]}
        if manager.interface and ipaddress.ip_interface(manager.address).network.num_addresses == 1:
            spec["interface"] = manager.interface  # Otherwise each node finds it, whatever its name is there.
        adoption.result.add_object("VirtualIP", f"{group[:56]}-ip", spec, group)
        check_virtual_ip(inspection, adoption, server, manager.address)
    adoption.holders = {group: nodes[0]}
    adoption.obstacles += _find_unit_obstacles(inspection, installation, nodes)
    adoption.obstacles += units.find_bound_units(inspection, nodes, [installation.unit, *(m.unit for m in managers)])
    adoption.changes = list(plan.describe_changes(cluster, installation.unit, managers, values))
    adoption.settings = StepSettings(
        installation.unit,
        installation.config_path if inspection.config else "",
        {member.node: member.name for member in members},
        {member.node: member.api_url for member in members},
        [manager.unit for manager in managers],
    ).to_map()
    return adoption


def check_virtual_ip(inspection: Inspection, adoption: AdoptionPlan, server: PostgresCluster, address: str) -> None:
    """Add an obstacle for each member that would stop serving ``address``, and a note for one that never served it."""
    ip = ipaddress.ip_interface(address).ip
    without_warnings = ("sh", "-c", 'exec "$@" 2>/dev/null', "sh")
    query = [*setpriv_prefix(server.user), str(server.bin_dir / "postgres"), "-D", str(server.config.parent)]
    for node in adoption.nodes:
        status, output = inspection.run_on(node, [*without_warnings, *query, "-C", "listen_addresses"])
        setting = output.strip()
        if status or has_wildcard_for(setting, address):  # The first step refuses a server that hasys cannot find.
            continue
        if not any(str(ip) in _resolve(host) for host in split_list(setting)):
            adoption.result.record_behavior_difference(
                msg(
                    "adopt_patroni.address_not_served",
                    "PostgreSQL on {node} does not listen on {address}; that stays so, and 'hasys status' warns of it",
                    node=node,
                    address=ip,
                )
            )
        elif inspection.run_on(node, ["cat", f"/proc/sys/net/ipv{ip.version}/ip_nonlocal_bind"])[1].strip() != "1":
            adoption.obstacles.append(
                msg(
                    "adopt_patroni.binds_to_address",
                    "PostgreSQL on {node} binds to {address}, which hasys adds only after the server has started; "
                    "change the host in postgresql.listen to * and check pg_hba.conf, or set ip_nonlocal_bind to 1",
                    node=node,
                    address=ip,
                )
            )


def _find_unit() -> str:
    if len(found := find_active_units("*patroni*")) != 1:
        raise Refused(
            msg(
                "adopt_patroni.unit_unknown",
                "{count} units of Patroni are running on this node; run the command on a member, and name its unit "
                "with --unit if there are several",
                count=len(found),
            )
        )
    return found[0]


def _read_cluster(installation: Installation, nodes: Mapping[str, Sequence[str]]) -> LiveCluster:
    config, api = installation.config, RestApi(installation.config)
    listing = api.get("/cluster")
    entries = sorted(listing.get("members", ()), key=lambda entry: not entry["role"].endswith("leader"))
    # The leader is read first, so that WAL written meanwhile does not count as lag.
    statuses = [RestApi(config, entry["api_url"]).status() for entry in entries]
    members = [
        _describe_member(entry, status, statuses[0], nodes) for entry, status in zip(entries, statuses, strict=True)
    ]
    return LiveCluster(config, api.get("/config"), members, "scheduled_switchover" in listing)


def _describe_member(
    entry: Mapping[str, Any], status: Mapping[str, Any], leader: Mapping[str, Any], nodes: Mapping[str, Sequence[str]]
) -> Member:
    name, is_leader = entry["name"], entry["role"].endswith("leader")
    api_addresses = _resolve(urlsplit(entry["api_url"]).hostname or "")
    addresses = {*api_addresses, *_resolve(entry.get("host", ""))}
    matches = [node for node, known in nodes.items() if addresses & {a for host in known for a in _resolve(host)}]
    streaming = [
        row.get("application_name") for row in leader.get("replication", ()) if row.get("state") == "streaming"
    ]
    return Member(
        name=name,
        node=matches[0] if matches else name if name in nodes else "",
        api_url=entry["api_url"],
        addresses=api_addresses,
        port=entry.get("port", 5432),
        is_leader=is_leader,
        is_replicating=status.get("state") == "running" and (is_leader or name in streaming),
        lag=0
        if is_leader
        else (lookup(leader, "xlog", "location") or 0) - (lookup(status, "xlog", "replayed_location") or 0),
        tags=entry.get("tags") or {},
    )


def _resolve(host: str) -> tuple[str, ...]:
    return tuple(sorted(name_service.find_addresses(host)))


def locate_server(data: Path, name: str) -> PostgresCluster:
    """Return the instance ``name`` as hasys finds it. Raise ``HasysError`` unless it is the one that Patroni runs."""
    cluster = find_cluster(name)
    if cluster.data.resolve() != data.resolve():
        raise Refused(
            msg(
                "adopt_patroni.other_data",
                "Patroni runs {actual} on this node, but {config} belongs to {expected}; use the same directory on "
                "every member, and set data_directory if the configuration lies outside of it",
                actual=data,
                config=cluster.config,
                expected=cluster.data,
            )
        )
    return cluster


def _read_values(cluster: PostgresCluster) -> dict[str, str]:
    names = (*plan.FORCED_SETTINGS, "max_slot_wal_keep_size", "max_wal_senders")
    values = {}
    for name in names:
        with suppress(PermanentError):  # This version of PostgreSQL lacks the setting.
            values[name] = query_setting(cluster, name)
    return values


def _find_unit_obstacles(inspection: Inspection, installation: Installation, nodes: Sequence[str]) -> Iterator[str]:
    for node in nodes:
        if node != inspection.node and inspection.run_on(node, ["systemctl", "is-active", "--", installation.unit])[0]:
            yield msg(
                "adopt_patroni.unit_missing",
                t"{installation.unit} is not running on {node}; Patroni's unit must have the same name on every member",
            )
