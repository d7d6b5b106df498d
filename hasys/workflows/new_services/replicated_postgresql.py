"""Check the servers for a replicated PostgreSQL, and render the manifest of its group."""

import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.model.coded_messages import msg
from hasys.util.install_hints import placeholder
from hasys.workflows.node_selection import check_server_requirements, format_nodes_with_priorities
from hasys.workflows.per_site_virtual_ips import GroupAddresses, VirtualAddress

if TYPE_CHECKING:
    from hasys.api.client import Client

_MANIFEST = """\
# PostgreSQL {cluster} with its data on {nodes}, at the address {host}: hasys apply -f {file} --wait
apiVersion: hasys/v1
kind: Group
metadata: {{name: {group}}}
spec: {{nodes: [{priorities}]}}
---
apiVersion: hasys/v1
kind: PostgreSQL
metadata: {{name: {group}-server, group: {group}}}
spec:
  cluster: {cluster}
  firstCopy: {first}                  # initialPrimary: source of the initial sync to all other nodes
  alone: {alone}                    # withoutStandby: GoOn keeps committing, Wait blocks commits
  clients: [{networks}]   # allowed with TLS and a password; add others to pg_hba.conf
  sharedConfig: true             # the standbys follow the primary's configuration files
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-ip, group: {group}}}
spec: {{address: {address}, after: [{group}-server]{only}}}
"""
_READERS_MANIFEST = """\
---
# Address for read-only clients that tolerate slightly stale data. It stays on a standby while one is available.
apiVersion: hasys/v1
kind: Group
metadata: {{name: {group}-read}}
spec: {{nodes: [{priorities}]}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-read-ip, group: {group}-read}}
spec: {{address: {address}}}
---
apiVersion: hasys/v1
kind: Monitor
metadata: {{name: {group}-read-copy, group: {group}-read}}
spec: {{copy: {{group: {group}, database: {group}-server, maxLag: 10s}}, on: All, action: Prefer, interval: 1s}}
"""


async def check_standbys(cluster: Client, nodes: Sequence[str], name: str, version: int, config: Path) -> None:
    """Raise :class:`Refused` unless every node after the first has the PostgreSQL cluster ``name`` of the first.

    ``version`` is the major version of that cluster, and ``config`` is the path of its configuration.
    """
    install_hint = msg(
        "new_service.install_postgresql",
        "run '{command}' to get the same version as on {node}",
        command=placeholder(f"postgresql-{version}"),
        node=nodes[0],
    )
    if name.startswith("/"):
        install_hint = msg(
            "new_service.initialize_postgresql",
            t"install PostgreSQL {version} and create an empty cluster in that directory",
        )
    message = msg(
        "new_service.postgresql_cluster_missing",
        "PostgreSQL cluster {name} does not exist ({path}); {advice}",
        name=name,
        path=config,
        advice=install_hint,
    )
    await check_server_requirements(cluster, nodes[1:], {shlex.join(["test", "-e", str(config)]): message})


def render_manifest(
    file: Path,
    group: str,
    nodes: Sequence[str],
    cluster: str,
    virtual_ip: VirtualAddress,
    alone: str,
    read_ip: VirtualAddress | None = None,
    addresses: GroupAddresses | None = None,
) -> str:
    """Return the manifest of the database's group, and of a group for readers if ``read_ip`` is given.

    ``addresses`` is needed if some nodes cannot hold ``virtual_ip``.
    """
    addresses = addresses or GroupAddresses(virtual_ip)
    text = _MANIFEST.format(
        file=file,
        group=group,
        nodes=" and ".join(nodes),
        priorities=format_nodes_with_priorities(nodes),
        first=nodes[0],
        cluster=cluster,
        host=virtual_ip.ip,
        address=virtual_ip,
        networks=", ".join(str(address.network) for address in (virtual_ip, *addresses.site_addresses.values())),
        alone=alone,
        only=addresses.render_nodes_field(nodes),
    )
    if read_ip is not None:
        text += _READERS_MANIFEST.format(
            group=group, priorities=format_nodes_with_priorities(nodes[::-1]), address=read_ip
        )
    return text + addresses.render_site_objects(group, nodes, f"{group}-server")
