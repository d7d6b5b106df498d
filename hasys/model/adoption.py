"""The phases in which hasys takes a running service over from another cluster manager, and hands it back.

Each node completes a phase and reports that. The phase ends when all nodes have. Because the record is in the store and
the agents act on it, an adoption ends in the same way whether or not the command that began it is still running.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from enum import StrEnum

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class

PRODUCT_NAMES = ("keepalived", "pacemaker", "patroni")
NODES_COMPARED_SETTING = "nodesCompared"
"""The setting that marks an adoption from keepalived for which the scripts of all nodes were compared."""


class AdoptionPhase(StrEnum):
    """The phases, in order, as they appear in the API."""

    PAUSING = "Pausing"
    """The other manager is told to leave the service alone. hasys does nothing else."""
    TAKING_OVER = "TakingOver"
    """Each group is assigned to the node that runs it, and its resources are taken in place."""
    STOPPING = "Stopping"
    """hasys manages the service, and the other manager is stopped."""
    ADOPTED = "Adopted"
    STARTING = "Starting"
    """hasys manages the service, and the other manager is started, paused."""
    DETACHING = "Detaching"
    """hasys releases the resources without stopping them."""
    RESUMING = "Resuming"
    """The other manager is told to manage the service again."""
    REVERTED = "Reverted"

    @property
    def index_in_order(self) -> int:
        return _ORDER.index(self)

    @property
    def is_final(self) -> bool:
        """Whether the phase lasts until a user ends it."""
        return self in (AdoptionPhase.ADOPTED, AdoptionPhase.REVERTED)

    @property
    def is_managed(self) -> bool:
        """Whether hasys restarts and moves the groups as it does any other."""
        return self in (AdoptionPhase.STOPPING, AdoptionPhase.ADOPTED, AdoptionPhase.STARTING)

    @property
    def is_handed_back(self) -> bool:
        """Whether hasys has released the groups or is doing so."""
        return self.index_in_order >= AdoptionPhase.DETACHING.index_in_order


P = AdoptionPhase
_ORDER = tuple(AdoptionPhase)
_ADOPTION_STEPS = (P.PAUSING, P.TAKING_OVER, P.STOPPING)
_REVERSAL_STEPS = (P.STARTING, P.DETACHING, P.RESUMING)


@value_class
class GroupAdoption:
    """What placement knows about the adoption of one group."""

    product: str
    phase: AdoptionPhase
    holder: str


def explain_handover(group: str, product: str, phase: AdoptionPhase, pending: Sequence[str] = ()) -> str:
    """Describe a group in any phase but ``Adopted``. ``pending`` are the nodes that have steps left."""
    if phase is P.REVERTED and pending:
        return msg(
            "adoption.awaiting_nodes",
            "{group} was handed back to {product}, and can be deleted once {names} has started {product} too",
            group=group,
            product=product,
            names=", ".join(pending),
        )
    if phase is P.REVERTED:
        return msg(
            "adoption.handed_back",
            t"{product} runs the service; 'hasys config delete group {group}' removes the group without affecting it",
        )
    if phase in _ADOPTION_STEPS:
        return msg("adoption.taking_over", t"{group} is being taken over from {product}")
    return msg("adoption.handing_back", t"{group} is being handed back to {product}")


@value_class
class AdoptionProgress:
    """The state of one adoption, which covers all groups that came from the same installation of a product."""

    phase: AdoptionPhase
    completed: Mapping[str, AdoptionPhase | None]
    """The last phase that each participating node has completed."""
    holders: frozenset[str]
    """The nodes that run a group."""
    attempt: int = 0
    """A counter that increases whenever the direction changes, so that a late report is recognized."""

    def next_step(self, node: str) -> AdoptionPhase | None:
        """Return the first phase that the node has yet to complete, or None if it is up to date."""
        if node not in self.completed:
            return None
        last = self.completed[node]
        steps = _ADOPTION_STEPS if self.phase.index_in_order <= P.ADOPTED.index_in_order else _REVERSAL_STEPS
        first = 0 if last is None else last.index_in_order + 1
        return next((step for step in steps if first <= step.index_in_order <= self.phase.index_in_order), None)

    def pending_nodes(self, lost: Collection[str] = ()) -> list[str]:
        """Return the nodes that are not up to date, except for the ``lost`` ones."""
        return sorted(node for node in self.completed if node not in lost and self.next_step(node) is not None)

    def is_turn_of(self, node: str, lost: Collection[str]) -> bool:
        """Return whether the node may run its next step now.

        A manager on a node that runs nothing must never be active without the one on the Active, or it would start the
        service a second time. It is therefore stopped first and resumed last.
        """
        step = self.next_step(node)
        if step not in (P.STOPPING, P.RESUMING):
            return step is not None
        others = {other for other in self.pending_nodes(lost) if (other in self.holders) != (node in self.holders)}
        return not others or (node in self.holders) == (step is P.RESUMING)

    def with_step_completed(self, node: str, step: AdoptionPhase) -> AdoptionProgress:
        """Return the progress after a node has completed a step. A report of any other than its next one is ignored."""
        return replace(self, completed={**self.completed, node: step}) if step is self.next_step(node) else self

    def advanced(self, lost: Collection[str]) -> AdoptionProgress:
        """Return the progress in the next phase if the current one is complete.

        The takeover needs every node. The other phases end without the lost nodes, which run their steps when they
        return.
        """
        if self.phase.is_final or self.pending_nodes(() if self.phase in (P.PAUSING, P.TAKING_OVER) else lost):
            return self
        return replace(self, phase=_ORDER[self.phase.index_in_order + 1])

    @property
    def can_abort(self) -> bool:
        """Whether a failure changes the direction. In the other phases, the failed step is retried."""
        return self.phase in (P.PAUSING, P.TAKING_OVER, P.STARTING)

    def aborted(self) -> AdoptionProgress:
        """Return the progress that leaves the service with the manager that had it when the handover began."""
        match self.phase:
            case P.PAUSING:
                return self._restarted(P.RESUMING, P.DETACHING)
            case P.TAKING_OVER:
                return self._restarted(P.DETACHING, P.STARTING)
            case P.STARTING:
                return self._restarted(P.STOPPING, P.TAKING_OVER)
        return self

    def reversed(self, nodes: Collection[str], holders: Collection[str]) -> AdoptionProgress:
        """Return the progress at the start of a reversal in which ``nodes`` take part."""
        assert self.phase is P.ADOPTED
        return AdoptionProgress(P.STARTING, dict.fromkeys(nodes, P.STOPPING), frozenset(holders), self.attempt + 1)

    def _restarted(self, phase: AdoptionPhase, completed: AdoptionPhase) -> AdoptionProgress:
        return replace(self, phase=phase, completed=dict.fromkeys(self.completed, completed), attempt=self.attempt + 1)
