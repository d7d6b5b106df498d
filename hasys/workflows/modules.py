"""Install a module as a new group, or upgrade the group of an installed module."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence

from hasys.api.schema.manifest import Manifests, load
from hasys.cli.session import ClusterClient
from hasys.model.errors import NotFound, Refused
from hasys.modules import templates
from hasys.modules.definition import Module
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_addresses import GroupAddresses
from hasys.workflows.servers import eligible_nodes

READY_TIMEOUT_SECONDS = 60
"""The timeout for each readiness command on a server. Such a command may have to start a daemon."""
SITE_ADDRESS_KEY = "site-address"
"""The key under which a group's addresses at other sites are saved with its parameter values."""
PREPARE_TIMEOUT_SECONDS = 600
"""The timeout for each preparation command before the first apply. A database must flush its data before it stops."""
_ADDRESS_FREE_COMMAND = (
    "bash", "-c",
    'ip neigh flush to "$0"; echo >"/dev/udp/$0/9"; sleep 1;'
    ' ! { ip -o address show to "$0"; ip neigh show to "$0"; } | grep -E "inet|lladdr"',
)  # fmt: skip
"""Fails if a host has the address that is appended as an argument.

Sending a packet makes that host reveal its MAC address.
"""


def _free_address_checks(
    definition: Module, values: Mapping[str, str], addresses: GroupAddresses | None
) -> dict[str, str]:
    """Return commands that check that no host uses the group's addresses, each with its error message.

    Such a host would lose its connections, and clients would reach either it or the group.
    """
    message = "a machine has {} already: choose a free address, or take it away there"
    hosts = [values.get(item.name, "").partition("/")[0] for item in definition.parameters if item.type == "address"]
    hosts += [str(item.ip) for item in addresses.site_addresses.values()] if addresses is not None else []
    return {shlex.join([*_ADDRESS_FREE_COMMAND, host]): message.format(host) for host in hosts if host}


def load_manifest(definition: Module, text: str) -> Manifests:
    return load([(f"{definition.name} (with these answers)", text)])


async def select_nodes(
    cluster: ClusterClient, group: str, requested: Sequence[str], local_node: str, *, is_upgrade: bool
) -> tuple[list[str], dict[str, str]]:
    """Return the nodes of the group and its saved parameter values. Raises :class:`Refused`.

    By default a new group gets all servers, starting with ``local_node``, which holds the authoritative data.
    """
    servers = list(await eligible_nodes(cluster))
    unknown = [name for name in (*requested, *filter(None, [local_node])) if name not in servers]
    if unknown:
        raise Refused(f"{unknown[0]} runs no groups: choose from {', '.join(servers)}")
    groups = {obj.group.metadata.name: obj.group for obj in (await cluster.list("Group")).objects}
    if group in groups and not is_upgrade:
        raise Refused(f"there is a group {group} already: 'hasys module upgrade {group}', or another --group")
    if is_upgrade:
        spec = groups[group].spec
        return [node.name for node in sorted(spec.nodes, key=lambda n: -n.priority)], dict(spec.module.answers)
    return list(requested) or [local_node, *(name for name in servers if name != local_node)], {}


async def installed_module(cluster: ClusterClient, group: str) -> pb.Module:
    for obj in (await cluster.list("Group")).objects:
        if obj.group.metadata.name == group:
            return obj.group.spec.module
    raise NotFound(f"there is no group {group!r}")


def _render_command(argv: Sequence[str], values: Mapping[str, str]) -> str:
    return shlex.join(templates.substitute(argument, values) for argument in argv)
