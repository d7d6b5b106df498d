"""Read the backups in a repository through any node that can reach it."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import backup_setup_steps, backup_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.features.backups.workflow.data.group_data import GroupData
from hasys.model.snapshots import Entry, Snapshot
from hasys.workflows.node_calls import CallFailed, call_step

if TYPE_CHECKING:
    from hasys.api.client import Client


@dataclass(frozen=True, slots=True)
class Source:
    """A repository, and the nodes that should have its secret set."""

    nodes: Sequence[str]
    repository: str
    secrets: str


def source_of(data: GroupData) -> Source:
    return Source(data.list_reachable_nodes(), data.spec.repository, data.spec.secrets)


async def list_snapshots(cluster: Client, source: Source, group: str = "") -> list[Snapshot]:
    """Return the snapshots of a group, or of all groups, oldest first."""
    found, has_more = list[Snapshot](), True
    while has_more:
        call = backup_steps.list_snapshots(source.repository, source.secrets, group, found[0].time if found else 0.0)
        page = await _call_any(cluster, source, call)
        found, has_more = [*page.snapshots, *found], page.has_more
    return found


async def list_files(cluster: Client, source: Source, snapshot: str, path: str) -> list[Entry]:
    """Return the entries of a directory in a snapshot, or the entry of any other file."""
    found, has_more = list[Entry](), True
    while has_more:
        call = backup_setup_steps.list_files(source.repository, source.secrets, snapshot, path, len(found))
        page = await _call_any(cluster, source, call)
        found, has_more = [*found, *page.entries], page.has_more
    return found


async def _call_any[Reply](cluster: Client, source: Source, call: StepCall[Reply]) -> Reply:
    errors = []
    for node in source.nodes:
        try:
            return await call_step(cluster, node, call)
        except CallFailed as error:
            errors.append(error)
    raise errors[0]
