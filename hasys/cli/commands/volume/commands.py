"""The ``hasys data volume`` commands, from creating a replicated volume on empty disks to resolving a split brain."""

from collections.abc import Sequence
from typing import Any

import click

from hasys.api.schema.string_formats import check_ip_address
from hasys.api.schema.string_formats import check_label as label_fault
from hasys.cli.cluster_connection import DurationParam, run_even_alone, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import GROUP, NODE, CompletedNameParam
from hasys.cli.output.printing import print_message
from hasys.model.coded_messages import msg
from hasys.model.drbd_volume_config import DEFAULT_BACKUP_DIR, DEFAULT_RECONNECT_SECONDS, FILE_SYSTEMS


class SizeType(click.ParamType[int]):
    """A size such as ``500M``, ``10G`` or ``1T``, in the binary units of ``lvcreate`` and ``truncate``."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Return the size in bytes."""
        text = str(value).upper().removesuffix("B").removesuffix("I")
        unit = "KMGT".find(text[-1:]) + 1
        if not text[:-1].isdecimal() or not unit or not int(text[:-1]):
            self.fail(
                msg("cli_volume.invalid_size", t"{value}: expected a size such as 500M, 10G or 1T"),
                param,
                ctx,
            )
        return int(text[:-1]) * (1 << 10 * unit)


VOLUME = CompletedNameParam("ReplicatedVolume", "volume")
_GROUP_OPTION = click.option(
    "-g",
    "--group",
    type=GROUP,
    default="",
    metavar="GROUP",
    help="The volume's group, if several groups have a volume of that name.",
)


def _parse_per_node_values(option: str, arguments: Sequence[str]) -> dict[str, str]:
    """Parse arguments such as ``n1=/dev/sdb1`` into values by node. The key "" holds a value for every node."""
    values = {}
    for argument in arguments:
        node, equals, value = argument.partition("=")
        values[node if equals else ""] = value if equals else argument
    if len(values) < len(arguments) or "" in values.values():
        raise click.UsageError(
            msg(
                "cli_volume.invalid_per_node_option",
                t"{option}: specify it once for both nodes, or once for each node, as in n1=...",
            )
        )
    return values


@click.group("volume")
def volume() -> None:
    """Manage volumes that DRBD replicates between two nodes."""


@volume.command()
@click.argument("name")
@click.option(
    "-g",
    "--group",
    type=GROUP,
    required=True,
    metavar="GROUP",
    help="Group that mounts the volume. It is created if it does not exist.",
)
@click.option("--mount", required=True, metavar="DIR", help="Mount point on the node that runs the group.")
@click.option(
    "--disk",
    "disks",
    multiple=True,
    metavar="[NODE=]PATH",
    help="An empty partition, disk or logical volume. Repeat with NODE= if the path differs between the nodes.",
)
@click.option("--size", type=SizeType(), metavar="SIZE", help="Use a file of this size on each node instead of a disk.")
@click.option("--fs", type=click.Choice(FILE_SYSTEMS), default="ext4", show_default=True, help="File system to create.")
@click.option(
    "--address",
    "addresses",
    multiple=True,
    metavar="NODE=IP",
    help="A node's address on a dedicated replication network. Repeat for each node.",
)
@click.option(
    "--allow-shared-network",
    is_flag=True,
    help="If there is no private network, replicate over one that other machines use. DRBD is not encrypted.",
)
@click.option(
    "--reconnect", type=DurationParam(), default=f"{DEFAULT_RECONNECT_SECONDS}s", show_default=True, metavar="DURATION",
    help="Interval between attempts to reconnect to a lost replica. The attempts never stop.",
)  # fmt: skip
@context_option
def create(
    name: str, group: str, mount: str, disks: Sequence[str], size: int | None, fs: str, addresses: Sequence[str],
    allow_shared_network: bool, reconnect: float,
) -> None:  # fmt: skip
    """Create a replicated volume for a group to mount.

    The volume NAME gets a replica on both nodes of GROUP. Both nodes are checked before anything changes, and a disk
    that is not empty is refused. If the command is interrupted, run it again to resume.

    The recommended way to protect a service is 'hasys protect'. With a module and --set data=volume, it also creates
    the volume. Use this command for a group whose manifest you maintain.
    """
    from hasys.workflows.volumes.create import VolumeRequest
    from hasys.workflows.volumes.create import create as make

    if fault := label_fault(name) or label_fault(group):
        raise click.UsageError(fault)
    if bool(disks) == bool(size):
        raise click.UsageError(
            msg(
                "cli_volume.disk_or_size",
                "specify either the disks (--disk /dev/sdb1) or the size of a file on each node (--size 10G)",
            )
        )
    if not 1 <= reconnect <= 120:
        raise click.UsageError(msg("cli_volume.invalid_reconnect", "--reconnect must be between 1s and 2m"))
    by_node = _parse_per_node_values("--address", addresses)
    if "" in by_node:
        raise click.UsageError(
            msg("cli_volume.address_per_node", "--address: specify one for each node, as in n1=192.0.2.11")
        )
    for address in by_node.values():
        if fault := check_ip_address(address):
            raise click.UsageError(fault)
    disk_by_node = _parse_per_node_values("--disk", disks)
    request = VolumeRequest(
        name, group, mount, fs, disk_by_node, size or 0, by_node, int(reconnect), allow_shared_network
    )
    run_with_client(lambda cluster: make(cluster, request, print_message))


@volume.command()
@click.argument("name", type=VOLUME)
@_GROUP_OPTION
@click.option(
    "--tries", type=click.IntRange(1, 100), default=3, show_default=True, help="Number of connection attempts."
)
@click.option(
    "--every",
    type=DurationParam(),
    default="10s",
    show_default=True,
    metavar="DURATION",
    help="How long to wait for each attempt.",
)
@context_option
def connect(name: str, group: str, tries: int, every: float) -> None:
    """Reconnect the nodes after DRBD has given up (StandAlone).

    After a network outage DRBD reconnects by itself, at the interval set by 'hasys data volume create --reconnect'.
    """
    from hasys.workflows.volumes import repair
    from hasys.workflows.volumes.lookup import with_volume

    run_with_client(
        lambda cluster: with_volume(
            cluster, name, group, lambda info: repair.connect(cluster, info, tries, every, print_message)
        )
    )


@volume.command()
@click.argument("name", type=VOLUME)
@_GROUP_OPTION
@click.option(
    "--victim",
    type=NODE,
    required=True,
    metavar="NODE",
    help="Node whose changes are saved in the image and then discarded.",
)
@click.option(
    "--save-to",
    "aside",
    default=DEFAULT_BACKUP_DIR,
    show_default=True,
    metavar="DIR",
    help="Directory on the victim node in which to save the image.",
)
@click.option(
    "--accept-loss",
    is_flag=True,
    help="If the victim is gone: let a replica that was reverted to a snapshot serve without the writes since.",
)
@context_option
def resolve(name: str, group: str, victim: str, aside: str, accept_loss: bool) -> None:
    """Resolve a split brain, saving the victim's data in an image.

    The volume continues with the other node's data. Nothing is discarded before the image is complete. If there is not
    enough space for the image, nothing is discarded at all.
    """
    from hasys.workflows.volumes import repair
    from hasys.workflows.volumes.lookup import with_volume

    if accept_loss:
        run_even_alone(
            lambda cluster: with_volume(
                cluster, name, group, lambda info: repair.accept_revert(cluster, info, victim, print_message)
            )
        )
        return
    if not aside.startswith("/"):
        raise click.UsageError(
            msg("cli_volume.aside_not_absolute", "--save-to {path}: the path must be absolute", path=aside)
        )
    run_with_client(
        lambda cluster: with_volume(
            cluster, name, group, lambda info: repair.resolve(cluster, info, victim, aside, print_message)
        )
    )


@volume.command()
@click.argument("name", type=VOLUME)
@_GROUP_OPTION
@click.option(
    "--size", type=SizeType(), metavar="SIZE", help="New size of the volume's backing files or logical volumes."
)
@context_option
def grow(name: str, group: str, size: int | None) -> None:
    """Grow the file system while it is in use.

    If the volume is on partitions or whole disks, enlarge them on both nodes first and omit --size.
    """
    from hasys.workflows.volumes import resize_remove
    from hasys.workflows.volumes.lookup import with_volume

    run_with_client(
        lambda cluster: with_volume(
            cluster, name, group, lambda info: resize_remove.grow(cluster, info, size or 0, print_message)
        )
    )


@volume.command()
@click.argument("name", type=VOLUME)
@_GROUP_OPTION
@click.option(
    "--erase",
    default="",
    metavar="NAME",
    help="Also erase the data on both nodes. Repeat the volume's name to confirm.",
)
@context_option
def remove(name: str, group: str, erase: str) -> None:
    """Remove a volume from its group and from DRBD.

    The data stays on both disks and can be mounted, unless you pass --erase.
    """
    from hasys.workflows.volumes import resize_remove

    if erase not in ("", name):
        raise click.UsageError(
            msg(
                "cli_volume.erase_mismatch",
                "--erase {value}: to erase the data of {name}, use --erase {name}",
                value=erase,
                name=name,
            )
        )
    run_with_client(lambda cluster: resize_remove.remove(cluster, name, group, print_message, erase=bool(erase)))
