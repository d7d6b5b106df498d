"""Read and write the record of an adoption (:mod:`hasys.model.adoption`), which each adopted group has a copy of."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.api.schema.kinds import Resource
from hasys.model.adoption import AdoptionPhase, AdoptionProgress
from hasys.model.placement_records import NodeState, Phase
from hasys.v1 import objects_pb2 as pb


def adoption_phase(group: pb.Group | None) -> AdoptionPhase | None:
    """Return the phase of the group's adoption, or None if the group does not exist or was not adopted."""
    return AdoptionPhase(group.status.adoption.phase) if group is not None and group.status.adoption.phase else None


def progress_of(record: pb.Adoption) -> AdoptionProgress:
    """Convert a stored record."""
    completed = {node: AdoptionPhase(phase) if phase else None for node, phase in record.completed.items()}
    return AdoptionProgress(AdoptionPhase(record.phase), completed, frozenset(record.holders.values()), record.attempt)


def write_progress(progress: AdoptionProgress, record: pb.Adoption) -> None:
    """Store the phase, the attempt and the completed steps in a record."""
    record.phase, record.attempt = progress.phase.value, progress.attempt
    record.completed.clear()
    record.completed.update({node: phase.value if phase else "" for node, phase in progress.completed.items()})


def groups_by_adoption(groups: Iterable[pb.Group]) -> dict[str, list[pb.Group]]:
    """Return the adopted groups, by the ID of their adoption."""
    found: dict[str, list[pb.Group]] = {}
    for group in groups:
        if group.status.adoption.phase:
            found.setdefault(group.status.adoption.id, []).append(group)
    return found


def lost_nodes(record: pb.Adoption, get_node: Callable[[str], pb.Node | None]) -> set[str]:
    """Return the participating nodes that are lost or are no longer members."""
    return {
        name for name in record.completed if (node := get_node(name)) is None or node.status.state == NodeState.LOST
    }


def is_passive_on(group: pb.Group, node: str) -> bool:
    """Return whether ``node`` must treat the group as if it had no resources, because another manager runs them."""
    phase = adoption_phase(group)
    if phase is None or not phase.is_handed_back:
        return phase is AdoptionPhase.PAUSING
    return progress_of(group.status.adoption).next_step(node) in (None, AdoptionPhase.RESUMING)


def must_filter_addresses(group: pb.Group) -> bool:
    """Return whether every node of the group must block its addresses without a lease.

    In a takeover that begins once the holder runs the group under its lease. Before, the other manager may be serving
    an address on any node.
    """
    phase = adoption_phase(group)
    if phase is AdoptionPhase.TAKING_OVER:
        return group.status.phase in (Phase.RUNNING, Phase.DEGRADED)
    return phase is None or phase.is_managed


def was_adopted_with(group: pb.Group | None, metadata: pb.Metadata) -> bool:
    """Return whether the resource with this metadata came from the other manager, and was not added later."""
    return adoption_phase(group) is not None and group is not None and metadata.created == group.metadata.created


@dataclass(frozen=True, slots=True)
class Step:
    """The inputs of a step on one node."""

    node: str
    nodes: tuple[str, ...]
    """The members on which the product runs."""
    holders: Mapping[str, str]
    """The node that runs each group. During a reversal, this is the node on which hasys runs it."""
    settings: Mapping[str, str]
    resources: Mapping[str, Sequence[Resource]]
    """The stored resources of each group."""
    state_dir: Path
    """A directory for what a step must remember on this node across reboots. The step creates it."""

    @property
    def held_groups(self) -> list[str]:
        """The groups that this node runs."""
        return sorted(group for group, node in self.holders.items() if node == self.node)
