"""Set up a directory that is replicated to every server, and write the manifest of the group that uses it."""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.api.schema.string_formats import check_directory, check_service_unit
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.commands.new.common import format_priorities
from hasys.cli.commands.new.replicated_postgresql import local_node_name
from hasys.config import ALONE_ALLOWED
from hasys.model.errors import Refused
from hasys.resources.replicated_directory import mount_points
from hasys.util.files import PUBLIC_MODE, write_new
from hasys.workflows.group_addresses import GroupAddresses, VirtualAddress, resolve_addresses
from hasys.workflows.server_selection import check_servers, eligible_nodes

_MANIFEST = """\
# {path}, replicated on {nodes}: hasys apply -f {file} --wait
apiVersion: hasys/v1
kind: Group
metadata: {{name: {group}}}
spec: {{nodes: [{priorities}]}}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {{name: {group}-data, group: {group}}}
spec:
  path: {path}
  firstCopy: {first}            # source of the initial sync; existing files on the other nodes are quarantined
"""
_BOTH_MAY_WRITE = """\
  bothMayWrite: true       # both servers write while their link is down; one side's files are then quarantined
"""
_UNIT_MANIFEST = """\
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {{name: {group}-service, group: {group}}}
spec: {{unit: {unit}, after: [{group}-data]}}
"""
_ADDRESS_MANIFEST = """\
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-ip, group: {group}}}
spec: {{address: {address}, after: [{last}]{only}}}
"""


def prepare(
    path: str, unit: str, address: VirtualAddress | None, group: str, file: Path, site_addresses: Sequence[str] = ()
) -> None:
    """Check that every server has the directory and the unit, and write the manifest.

    ``site_addresses`` holds the unparsed ``--site-address`` values. Raises :class:`Refused`.
    """
    given_path, path = path, os.path.realpath(path)
    if fault := check_directory(path) or (check_service_unit(unit) if unit else ""):
        raise click.UsageError(fault)
    local_node, nodes = local_node_name(), run_with_client(eligible_nodes)
    if local_node not in nodes:
        raise Refused(f"{local_node} runs no groups: type it on one of {', '.join(nodes)}")
    nodes = [local_node, *(node for node in nodes if node != local_node)]
    if len(nodes) == 1:
        raise Refused(f"{local_node} is the only server of the cluster: a copy needs a second one")
    if not Path(path).is_dir():
        raise Refused(f"{path} is no directory on {local_node}")
    addresses = (
        run_with_client(lambda cluster: resolve_addresses(cluster, nodes, address, site_addresses))
        if address is not None
        else None
    )
    quoted, message = (
        shlex.quote(path),
        f"there is no directory {path}: make it, with the owner that it has on {local_node}",
    )
    requirements = {f"test -d {quoted} -a ! -L {quoted}": message}
    if unit:
        requirements[f"systemctl cat {unit}"] = f"there is no {unit}: install what {local_node} has"
    run_with_client(lambda cluster: check_servers(cluster, nodes, requirements))
    both_may_write = run_with_client(_quorum_policy) == ALONE_ALLOWED
    write_new(
        file, render_manifest(file, path, group, nodes, unit, addresses, both_may_write=both_may_write), PUBLIC_MODE
    )
    click.echo(f"{file}: the group {group}: {path} of {local_node}, the same on {', '.join(nodes[1:])}")
    if os.path.abspath(given_path) != path:
        click.echo(f"  {given_path} leads there: make the same link on every server")
    if users := mount_points.describe_bypassers([path]):
        stop_hint = f"systemctl disable --now {unit}, on every server" if unit else "end it first"
        click.echo(f"  before: {users}: {stop_hint}")
    if addresses is not None:
        addresses.report_hints(click.echo, file)
    click.echo(f"  now: hasys apply -f {file} --wait")


async def _quorum_policy(cluster: ClusterClient) -> str:
    return (await cluster.status()).cluster.policy


def render_manifest(
    file: Path,
    path: str,
    group: str,
    nodes: list[str],
    unit: str,
    addresses: GroupAddresses | None,
    *,
    both_may_write: bool = False,
) -> str:
    """Return the manifest of the directory's group.

    ``both_may_write`` lets both of two nodes write while they cannot reach each other. ``addresses`` holds the client
    addresses, if any.
    """
    yaml_path = json.dumps(path, ensure_ascii=False) if {":", "#"} & set(path) else path
    text = _MANIFEST.format(
        file=file,
        path=yaml_path,
        group=group,
        nodes=" and ".join(nodes),
        priorities=format_priorities(nodes),
        first=nodes[0],
    )
    text += _BOTH_MAY_WRITE if both_may_write else ""
    text += _UNIT_MANIFEST.format(group=group, unit=unit) if unit else ""
    last_resource = f"{group}-service" if unit else f"{group}-data"
    if addresses is None:
        return text
    text += _ADDRESS_MANIFEST.format(
        group=group, address=addresses.address, last=last_resource, only=addresses.nodes_clause(nodes)
    )
    return text + addresses.render_site_objects(group, nodes, last_resource)
