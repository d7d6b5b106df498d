"""Select the servers of a new group, and check that they are ready."""

import shlex
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.util import install_hints
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import run_on_node

if TYPE_CHECKING:
    from hasys.api.client import Client


CHECK_TIMEOUT_SECONDS = 10
"""The default timeout for a readiness command on another server."""
MAX_GROUP_NODES = 10
"""The maximum number of nodes in a generated group. Further nodes would have no priority above zero."""


async def eligible_nodes(cluster: Client) -> Sequence[str]:
    """Return the nodes that can run groups, those of the primary site first, up to :data:`MAX_GROUP_NODES`."""
    primary_site, nodes = (
        (await cluster.status()).cluster.home,
        [obj.node for obj in (await cluster.list("Node")).objects],
    )
    eligible = [node for node in nodes if node.spec.role != pb.NodeSpec.Witness]
    return [node.metadata.name for node in sorted(eligible, key=lambda node: node.spec.site != primary_site)][
        :MAX_GROUP_NODES
    ]


async def check_server_requirements(
    cluster: Client, names: Sequence[str], requirements: Mapping[str, str], timeout: float = CHECK_TIMEOUT_SECONDS
) -> None:
    """Run each command of ``requirements`` on each server, with ``timeout`` in seconds.

    ``requirements`` maps a command to the message with which :class:`Refused` is raised if the command fails. The
    message can contain a placeholder for the server's installation command (:mod:`hasys.util.install_hints`).
    """
    for name in names:
        for command, message in requirements.items():
            if (await run_on_node(cluster, name, shlex.split(command), timeout)).exit_code:
                raise Refused(concat(name, ": ", await _resolve_install_hints(cluster, name, message)))


async def _resolve_install_hints(cluster: Client, node: str, message: str) -> str:
    if not install_hints.has_placeholder(message):
        return message
    try:
        probe = ["sh", "-c", install_hints.PROBE_SCRIPT]
        manager = (await run_on_node(cluster, node, probe, CHECK_TIMEOUT_SECONDS)).output.strip()
    except HasysError:  # The failed requirement matters more than this error.
        manager = install_hints.detect_package_manager()
    return install_hints.resolve_placeholders(message, manager)


async def select_replica_nodes(cluster: Client, local_node: str) -> list[str]:
    """Return the nodes of a new replicated group, beginning with ``local_node``, which has the data.

    Raises :class:`Refused` if that node cannot run groups or is the only one that can.
    """
    nodes = await eligible_nodes(cluster)
    if local_node not in nodes:
        raise Refused(
            msg(
                "new_service.ineligible_node",
                "{node} cannot run groups; run this command on one of {names}",
                node=local_node,
                names=", ".join(nodes),
            )
        )
    if len(nodes) == 1:
        raise Refused(
            msg(
                "new_service.only_server",
                "{node} is the only server of the cluster; replication needs a second one",
                node=local_node,
            )
        )
    return [local_node, *(node for node in nodes if node != local_node)]


def format_nodes_with_priorities(nodes: Sequence[str]) -> str:
    """Return the nodes as manifest entries in descending priority, so that the first is preferred."""
    return ", ".join(f"{{name: {name}, priority: {100 - 10 * n}}}" for n, name in enumerate(nodes))
