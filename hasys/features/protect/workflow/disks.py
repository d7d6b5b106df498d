"""Ask the nodes about the shared disks that a group takes from /etc/fstab."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import service_steps
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.protected_paths import is_within
from hasys.model.service_protection import DataDisk
from hasys.workflows.node_calls import call_step, run_on_node

if TYPE_CHECKING:
    from hasys.api.client import Client


async def check_standbys(
    cluster: Client, nodes: Sequence[str], disks: Sequence[DataDisk], links: Sequence[str]
) -> None:
    """Raise :class:`Refused` unless the prepared nodes have left the disks alone, and would find the data on them."""
    await check_unused(cluster, nodes, disks)
    for node in nodes:
        for link in links if disks else ():
            target = (await run_on_node(cluster, node, ["realpath", "-m", "--", link])).output.strip()
            if not any(is_within(target, disk.mount_point) for disk in disks):
                raise Refused(
                    msg(
                        "protect_disk.link_missing",
                        "{path} does not lead to the shared disk on {node}; create the same symbolic link there, and "
                        "run this command again",
                        path=link,
                        node=node,
                    )
                )


async def check_links(cluster: Client, nodes: Sequence[str], links: Mapping[str, str]) -> None:
    """Raise :class:`Refused` unless each symbolic link leads to its target on the nodes."""
    for link, target in links.items():
        for node in nodes:
            if (await run_on_node(cluster, node, ["realpath", "-m", "--", link])).output.strip() != target:
                raise Refused(
                    msg(
                        "protect.data_link_missing",
                        "{path} does not lead to {target} on {node}, so the service would start there without its "
                        "data; create the same symbolic link there, and run this command again",
                        path=link,
                        target=target,
                        node=node,
                    )
                )


async def check_unused(cluster: Client, nodes: Sequence[str], disks: Sequence[DataDisk]) -> None:
    """Raise :class:`Refused` if one of the nodes uses a disk that another is about to mount."""
    for node in nodes:
        for disk in disks:
            if (await call_step(cluster, node, service_steps.view_disk(disk))).is_in_use:
                raise Refused(describe_second_user(node, disk))


def describe_second_user(node: str, disk: DataDisk) -> str:
    return msg(
        "protect_disk.used_on_other_node",
        "{node} uses the disk of {path}; unmount it there, because two mounts destroy the file system",
        node=node,
        path=disk.mount_point,
    )
