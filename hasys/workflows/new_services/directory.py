"""Check the servers for a replicated directory, and render the manifest of the group that uses it."""

import json
import os
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.config import ALONE_ALLOWED
from hasys.model.coded_messages import msg
from hasys.workflows.node_selection import check_server_requirements, format_nodes_with_priorities
from hasys.workflows.per_site_virtual_ips import GroupAddresses

if TYPE_CHECKING:
    from hasys.api.client import Client

_MANIFEST = """\
# {path}, replicated on {nodes}: hasys apply -f {file} --wait
apiVersion: hasys/v1
kind: Group
metadata: {{name: {group}}}
spec: {{nodes: [{priorities}]}}
"""
_DIRECTORY_MANIFEST = """\
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {{name: {group}-data, group: {group}}}
spec:
  path: {path}
  firstCopy: {first}            # the initialPrimary; existing files on the other nodes are quarantined
"""
_BOTH_MAY_WRITE = """\
  bothMayWrite: true       # both servers write while their link is down; one side's files are then quarantined
"""
_WRITE_BACK = """\
  writeMode: WriteBack     # faster; a failover can lose changes that the service has not synced
"""
_FILE_MANIFEST = """\
---
apiVersion: hasys/v1
kind: ConfigFile
metadata: {{name: {name}, group: {group}}}
spec: {{path: {path}, {ownership}}}
"""
_UNIT_MANIFEST = """\
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {{name: {group}-service, group: {group}}}
spec: {{unit: {unit}, after: [{after}]}}
"""
_ADDRESS_MANIFEST = """\
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-ip, group: {group}}}
spec: {{address: {address}, after: [{last}]{only}}}
"""


@dataclass(frozen=True, slots=True)
class SingleFile:
    """A file that is replicated without its directory."""

    path: str
    owner: str
    group: str
    mode: int


async def check_directory_nodes(
    cluster: Client, nodes: Sequence[str], path: str, unit: str, files: Sequence[SingleFile] = ()
) -> None:
    """Raise :class:`Refused` unless every node has the directory and the systemd unit, and can store the files.

    The first node is the one that has the data. ``path`` and ``unit`` may be empty.
    """
    local_node, requirements = nodes[0], {}
    for directory in filter(None, (path, *(os.path.dirname(file.path) for file in files))):
        quoted = shlex.quote(directory)
        requirements[f"test -d {quoted} -a ! -L {quoted}"] = msg(
            "new_service.directory_missing",
            "directory {path} does not exist; create it with the same owner as on {node}",
            path=directory,
            node=local_node,
        )
    for file in files:
        commands = (f"getent passwd {shlex.quote(file.owner)}", f"getent group {shlex.quote(file.group)}")
        message = msg(
            "new_service.file_owner_missing",
            "the owner of {path}, {owner}, does not exist; create it as on {node}",
            path=file.path,
            owner=f"{file.owner}:{file.group}",
            node=local_node,
        )
        requirements |= dict.fromkeys(commands, message)
    if unit:
        requirements[f"systemctl cat {unit}"] = msg(
            "new_service.unit_missing",
            "unit {unit} does not exist; install the same software as on {node}",
            unit=unit,
            node=local_node,
        )
    await check_server_requirements(cluster, nodes, requirements)


async def allows_split_brain(cluster: Client) -> bool:
    """Return whether the cluster's policy lets both of two nodes serve while they cannot reach each other."""
    return (await cluster.status()).cluster.policy == ALONE_ALLOWED


def render_manifest(
    file: Path,
    path: str,
    group: str,
    nodes: list[str],
    unit: str,
    addresses: GroupAddresses | None,
    *,
    both_may_write: bool = False,
    exclude: Sequence[str] = (),
    files: Sequence[SingleFile] = (),
    write_back: bool = False,
) -> str:
    """Return the manifest of the directory's group.

    ``both_may_write`` lets both of two nodes write while they cannot reach each other. ``addresses`` holds the client
    addresses, if any. ``path`` is empty if the group has only single files.
    """
    yaml_path = json.dumps(path, ensure_ascii=False) if {":", "#"} & set(path) else path
    text = _MANIFEST.format(
        file=file,
        path=yaml_path or files[0].path,
        group=group,
        nodes=" and ".join(nodes),
        priorities=format_nodes_with_priorities(nodes),
    )
    resources = []
    if path:
        resources.append(f"{group}-data")
        text += _DIRECTORY_MANIFEST.format(path=yaml_path, group=group, first=nodes[0])
        text += f"  exclude: {json.dumps(list(exclude), ensure_ascii=False)}\n" if exclude else ""
        text += _BOTH_MAY_WRITE if both_may_write else ""
        text += _WRITE_BACK if write_back else ""
    for number, single in enumerate(files, 1):
        resources.append(f"{group}-file{number}")
        ownership = f'owner: "{single.owner}", group: "{single.group}", mode: "{single.mode:04o}"'
        text += _FILE_MANIFEST.format(name=resources[-1], group=group, path=single.path, ownership=ownership)
    text += _UNIT_MANIFEST.format(group=group, unit=unit, after=", ".join(resources)) if unit else ""
    last_resource = f"{group}-service" if unit else ", ".join(resources)
    if addresses is None:
        return text
    text += _ADDRESS_MANIFEST.format(
        group=group, address=addresses.address, last=last_resource, only=addresses.render_nodes_field(nodes)
    )
    return text + addresses.render_site_objects(group, nodes, last_resource)
