"""Check the servers for a MariaDB on a replicated volume, and render the manifest that adds it to the group."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.model.coded_messages import msg
from hasys.util.install_hints import placeholder
from hasys.workflows.node_selection import check_server_requirements
from hasys.workflows.per_site_virtual_ips import GroupAddresses
from hasys.workflows.volumes.lookup import VolumeInfo, get_volume

if TYPE_CHECKING:
    from hasys.api.client import Client

MARIADBD = Path("/usr/sbin/mariadbd")
_MANIFEST = """\
# MariaDB on the replicated volume {volume}, at the address {host}: hasys apply -f {file} --wait
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: {group}-ip, group: {group}}}
spec: {{address: {address}{only}}}
---
apiVersion: hasys/v1
kind: Database
metadata: {{name: {group}-server, group: {group}}}
spec:
  after: [{volume}, {group}-ip]
  user: mysql
  workingDirectory: {folder}
  start: [sh, {folder}/start]
  stop: [mariadb-admin, --no-defaults, -S, {folder}/sock, -u, mysql, shutdown]
  status: [mariadb-admin, --no-defaults, -S, {folder}/sock, -u, mysql, --silent, ping]
  startTimeout: 5m                             # includes crash recovery
  stopTimeout: 90s                             # less than the group's failover.stopTimeout (default 2m)
"""


async def check_volume_nodes(cluster: Client, name: str, group: str, get_uid: Callable[[], int]) -> VolumeInfo:
    """Return the volume, after checking that both its nodes can run the database.

    ``get_uid`` returns the id that the user ``mysql`` must have on both. Raises :class:`Refused`.
    """
    volume = await get_volume(cluster, name, group)
    mysql_uid = get_uid()
    await check_server_requirements(
        cluster,
        volume.nodes,
        {
            f"test -x {MARIADBD}": msg(
                "new_service.mariadb_missing",
                "MariaDB 10.5 or later is not installed; run '{command}'",
                command=placeholder("mariadb-server"),
            ),
            f"sh -c 'test $(id -u mysql) = {mysql_uid}'": msg(
                "new_service.mysql_uid_differs",
                "user mysql must have uid {uid}, as on this machine; run 'usermod -u {uid} mysql'",
                uid=mysql_uid,
            ),
        },
    )
    return volume


def render_manifest(file: Path, volume: VolumeInfo, directory: Path, addresses: GroupAddresses) -> str:
    """Return the manifest of the resources that are added to the volume's group."""
    text = _MANIFEST.format(
        file=file, volume=volume.name, group=volume.group, folder=directory, host=addresses.address.ip,
        address=addresses.address, only=addresses.render_nodes_field(volume.nodes),
    )  # fmt: skip
    return text + addresses.render_site_objects(volume.group, volume.nodes)
