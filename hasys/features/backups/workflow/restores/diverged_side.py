"""Match the diverged writes in a group's status to the quarantine entries that can put them back."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.diverged_writes import list_unresolved
from hasys.api.schema.node_steps import restore_steps
from hasys.features.backups.workflow.restores.planning import COMMAND, Subject
from hasys.features.backups.workflow.restores.quarantine import PutBack
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.quarantined_data import EntrySummary
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step

if TYPE_CHECKING:
    from hasys.api.client import Client


async def find_side(cluster: Client, subject: Subject, diverged: Sequence[pb.DivergedWrites]) -> tuple[str, list[str]]:
    """Return the node and the entries that have these writes. Raises ``Refused`` unless they make one whole side."""
    node = diverged[0].node
    if any(writes.node != node for writes in diverged) or len({*map(_data_of, diverged)}) < len(diverged):
        raise Refused(
            msg(
                "divergence.several_sides",
                "{group} has diverged more than once; find the side that you want with 'hasys data quarantine list' on "
                "{names}, and run 'hasys data restore {group} --quarantine ID'",
                group=subject.name,
                names=", ".join(sorted({writes.node for writes in diverged})),
            )
        )
    entries = await call_step(cluster, subject.choose_node(node), restore_steps.list_entries(subject.name, ()), COMMAND)
    ids = []
    for writes in diverged:
        if (entry := _find_entry(writes, entries)) is None:
            raise Refused(
                msg(
                    "divergence.no_whole_entry",
                    "{node} has no whole copy of its {names}: it is still being made, was deleted, or did not fit; "
                    "'hasys data quarantine list' on {node} shows what you can export",
                    node=node,
                    names=", ".join(writes.resources),
                )
            )
        ids.append(entry.id)
    return node, ids


async def resolve_put_back(cluster: Client, plan: PutBack) -> None:
    """Record the choice that a finished restore of diverged writes implies."""
    diverged = [writes for writes in list_unresolved(plan.subject.group.status) if writes.node == plan.node]
    candidates = ([writes for writes in diverged if _may_hold(part.entry, writes)] for part in plan.parts)
    if ids := [max(earlier, key=lambda writes: writes.found.seconds).id for earlier in candidates if earlier]:
        if not plan.subject.has_leader:
            raise Refused(msg("divergence.needs_majority", "there is no majority"))
        await cluster.resolve_divergence(plan.subject.name, ids, put_back=True)


def _data_of(writes: pb.DivergedWrites) -> tuple[str, str]:
    return writes.kind, writes.resources[0] if writes.kind == "PostgreSQL" else ""


def _find_entry(writes: pb.DivergedWrites, entries: Iterable[EntrySummary]) -> EntrySummary | None:
    return next((entry for entry in entries if entry.is_whole and _may_hold(entry, writes)), None)


def _may_hold(entry: EntrySummary, writes: pb.DivergedWrites) -> bool:
    return entry.kind == writes.kind and entry.resource in writes.resources and entry.created >= writes.found.seconds
