"""Remove the replica metadata from the directories of a deleted group, on all of its nodes."""

from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import service_steps
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.service_protection import Handback
from hasys.workflows.node_calls import (
    call_step,
    reachable_servers,
)
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client


async def remove_replica_metadata(cluster: Client, handback: Handback, on_warning: ProgressCallback) -> None:
    """Remove the ``.hasys`` directories, or warn that they remain.

    The node with the current data comes last, and only after all the others. If the service is protected again, the
    metadata of an outdated replica could otherwise count as the newest.
    """
    if not handback.directories:
        return
    standbys = [node for node in handback.nodes if node != handback.holder]
    reachable = await reachable_servers(cluster)
    try:
        if absent := [node for node in standbys if node not in reachable]:
            raise Refused(msg("unprotect.nodes_unreachable", "cannot reach {names}", names=", ".join(absent)))
        for node in (*standbys, handback.holder):
            await call_step(cluster, node, service_steps.remove_metadata(handback))
    except Refused as error:
        on_warning(
            msg(
                "unprotect.metadata_remains",
                "the subdirectory .hasys remains in {paths} ({reason}); it can disturb the service, for example a "
                "dump of all MariaDB databases, so move it away on {node} unless you will protect the service again",
                paths=", ".join(handback.directories),
                reason=error,
                node=handback.holder,
            )
        )
