"""Take this machine out of its cluster: move its groups away, end its membership and delete its data."""

from __future__ import annotations

import shutil
from contextlib import suppress

from hasys.cli.language import echo
from hasys.config import NodeConfig
from hasys.model.errors import HasysError, Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.members import DRAIN_REASON, _evacuate, check_can_leave


async def _remove_from_cluster(config: NodeConfig) -> None:
    """Drain this node and remove its membership. If either step fails, undrain the node again."""
    from hasys.api.client import Client, load_context

    name, settings = config.name, config.path.parent.parent / "client" / "client.yaml"
    client_context = load_context(settings)
    if client_context.certificate.resolve() == config.certificate.resolve():
        raise Refused(
            f"{name} has no administrator's certificate: type 'hasys member remove {name}' on a server, then"
            f" 'hasys install --remove --config {config.path}' here"
        )
    async with Client(client_context) as client:
        members = (await client.members()).members
        if all(view.name != name for view in members):
            return  # An earlier attempt already removed the member.
        groups = [o.group for o in (await client.list("Group")).objects]
        check_can_leave(name, members, groups, (await client.status()).cluster.policy)
        try:
            await _evacuate(client, name)
            await client.remove_member(name)
        except HasysError:
            with suppress(HasysError):
                await client.create_operation(
                    pb.OperationSpec(type=pb.OperationSpec.Undrain, node=name, reason=DRAIN_REASON)
                )
            raise
    echo(f"{name} is no member of {config.cluster} any more")


def _remove_member_files(config: NodeConfig) -> None:
    """Remove the member directory and, unless the CA is on this machine, the client settings.

    The CA is never removed, because this machine may have its only copy.
    """
    member_dir = config.path.parent
    cluster_dir = member_dir.parent
    shutil.rmtree(member_dir)
    if (cluster_dir / "ca").exists():
        echo(f"{member_dir} is removed; {cluster_dir} keeps the authority: take it to another member, new ones need it")
        return
    shutil.rmtree(cluster_dir / "client", ignore_errors=True)
    with suppress(OSError):
        cluster_dir.rmdir()
    echo(f"{member_dir} is removed, and nothing of the cluster is left here")
