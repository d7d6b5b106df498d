"""Select the servers for a PostgreSQL on a shared disk, and render the manifest of its group."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.model.coded_messages import msg
from hasys.util.install_hints import placeholder
from hasys.workflows.node_selection import (
    check_server_requirements,
    eligible_nodes,
    format_nodes_with_priorities,
)

if TYPE_CHECKING:
    from hasys.api.client import Client

_MANIFEST = """\
# PostgreSQL {version} on a shared disk, at the address {host}: hasys apply -f {file} --wait
apiVersion: hasys/v1
kind: Group
metadata: {{name: {group}}}
spec:
  nodes: [{nodes}]
  failover: {{mode: Auto, stopTimeout: 3m}}      # longer than the database's stopTimeout
---
apiVersion: hasys/v1
kind: SharedDisk
metadata: {{name: {group}-disk, group: {group}}}
spec: {{device: {device}, mountPoint: {point}, options: [noatime]}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-ip, group: {group}}}
spec: {{address: {address}}}
---
apiVersion: hasys/v1
kind: Database
metadata: {{name: {group}-server, group: {group}}}
spec:
  after: [{group}-disk, {group}-ip]              # stops before its address is removed, so it can notify its clients
  user: postgres
  workingDirectory: {point}
  start: [{programs}/pg_ctl, -D, {point}/data, -w, -t, "300", start]
  stop: [{programs}/pg_ctl, -D, {point}/data, -m, fast, -w, stop]
  status: [{programs}/pg_isready, -q, -h, {point}]
  startTimeout: 5m                             # includes crash recovery
  stopTimeout: 2m
"""


async def select_servers(cluster: Client, device: str, version: int, bin_dir: Path) -> Sequence[str]:
    """Return the eligible nodes of the primary site, after checking that each has the disk and this PostgreSQL version.

    Raises :class:`Refused`.
    """
    status, eligible = await cluster.status(), await eligible_nodes(cluster)
    remote = {node.name for node in status.nodes if node.site != status.cluster.home}  # no disk is shared across sites
    names = [name for name in eligible if name not in remote]
    await check_server_requirements(
        cluster,
        names,
        {
            f"test -x {bin_dir}/postgres": msg(
                "new_service.postgresql_missing",
                "PostgreSQL {version} is not installed; run '{command}'",
                version=version,
                command=placeholder(_package_of(version, bin_dir)),
            ),
            f"test -b {device}": msg(
                "new_service.shared_disk_missing", t"{device} does not exist; connect the shared disk to every server"
            ),
        },
    )
    return names


def _package_of(version: int, bin_dir: Path) -> str:
    """Return the package for a program directory. Red Hat's own package has no version in its name or in its paths."""
    return f"postgresql-{version}" if str(version) in str(bin_dir) else "postgresql"


def render_manifest(
    file: Path, group: str, nodes: Sequence[str], device: str, address: str, version: int, bin_dir: Path
) -> str:
    """Return the manifest of the database's group."""
    return _MANIFEST.format(
        version=version, host=address.partition("/")[0], address=address, file=file,
        group=group, device=device, point=mount_point_of(group), programs=bin_dir,
        nodes=format_nodes_with_priorities(nodes),
    )  # fmt: skip


def mount_point_of(group: str) -> str:
    """Return the directory at which the group mounts its disk."""
    return f"/srv/{group}"
