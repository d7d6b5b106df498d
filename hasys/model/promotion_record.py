"""The rules that decide which instance of a promotable OCF resource may be promoted.

hasys cannot see the data of such a resource. It knows only which instances have run without interruption since they
began to follow the primary, and what the resource agent says through promotion scores. An instance that has restarted
may have lost the data that it kept in memory, so it ranks below every instance that has not.

Placement applies these rules to choose a node. The node applies them again in the transaction that makes it the
primary, so a choice from an outdated report cannot promote the wrong instance.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from hasys.model.coded_messages import msg


def explain_wait_for_nodes(lost_nodes: Iterable[str], group: str, node: str) -> str:
    """Return the message for a group that could start on ``node`` only without the data of the lost nodes."""
    return msg(
        "promotable.waiting_for_successor",
        "waiting for {names}, whose instance may have newer data; to start without that data, run "
        "'hasys failover {group} --force --accept-loss --to {node}'",
        names=", ".join(sorted(lost_nodes)),
        group=group,
        node=node,
    )


def identify_move(term: int, destination: str, until: int) -> str:
    """Return the token of a planned move. It changes whenever placement renews the destination."""
    return f"{term} {destination} {until}"


@dataclass(frozen=True, slots=True)
class PromotionRecord:
    """The part of the ``Promotion`` message that decisions depend on. That message documents the common fields."""

    term: int = 0
    primary: str = ""
    promoted: bool = False
    chosen: str = ""
    current: frozenset[str] = frozenset()
    """The nodes whose instances have run without interruption since they were the primary or began to follow it."""
    restarted: frozenset[str] = frozenset()
    """The nodes whose instances were current until they stopped."""
    scores: Mapping[str, int] = field(default_factory=dict)
    ballots: Mapping[str, str] = field(default_factory=dict)
    uses_scores: bool = False
    elects: bool = False
    faults: Mapping[str, str] = field(default_factory=dict)
    """The error of each instance that reports one."""
    unfinished: frozenset[str] = frozenset()
    """The current Standbys that have yet to apply what they received from the last primary."""
    followed_terms: Mapping[str, int] = field(default_factory=dict)
    """The last term in which each instance was current."""
    confirmed_move: str = ""
    """The token of the last planned move whose destination has received the primary's position."""
    is_semisynchronous: bool = False
    """Whether the primary waits for a Standby, but after a timeout acknowledges commits alone."""

    @property
    def is_serving(self) -> bool:
        """Whether the primary is promoted, and is not known to have stopped."""
        return self.promoted and self.primary in self.current

    @property
    def successors(self) -> frozenset[str]:
        """The nodes whose instances may be promoted as they run. If there are none, the last primary starts again."""
        return frozenset(node for node in self.current if node == self.primary or not self._is_vetoed(node))

    def _is_vetoed(self, node: str) -> bool:
        """Return whether the resource agent rules a node out. One that elects sets no score while a primary runs."""
        if node in self.scores:
            return self.scores[node] < 0
        return self.uses_scores and not self.elects

    def find_obstacle(self, node: str) -> str:
        """Return why the instance on ``node`` must not be promoted, or "" if it may be. ``term`` must not be 0."""
        if self.chosen:
            reason = msg("promotable.other_chosen", "the resource agent chose the instance on {node}", node=self.chosen)
            return "" if node == self.chosen else reason
        successors = self.successors
        # A site takeover forgets the primary, and rules out all instances but one.
        if node in successors or (not successors and self.primary in (node, "") and node in self.restarted):
            return ""
        if node in self.current:
            return msg("promotable.vetoed", "the resource agent does not allow its instance to be promoted")
        if successors and node in self.restarted:
            return msg(
                "promotable.restarted",
                "its instance has stopped, and the instance on {names} may have newer data",
                names=", ".join(sorted(successors)),
            )
        if self.is_serving:
            return msg("promotable.not_following", "its instance does not follow the primary yet")
        if successors or self.primary in self.restarted:
            names = ", ".join(sorted(successors)) or self.primary
            return msg("promotable.outdated", t"only the instance on {names} has the latest data")
        return msg("promotable.primary_unknown", "hasys has no record of an instance that has the latest data")

    @property
    def candidates(self) -> frozenset[str]:
        """The nodes among which the resource agent may choose the next primary."""
        return self.successors or self.restarted

    def needs_election(self, node: str) -> bool:
        """Return whether the resource agent must compare the instances before the one on ``node`` is promoted."""
        return self.elects and not self._has_all_data(node)

    def _has_all_data(self, node: str) -> bool:
        if self.term and not self.primary and not self.current:  # A new cluster generation has ruled out the others.
            return self.restarted == {node}
        return node == self.primary and (node in self.current or self.candidates == {node})

    def find_choice(self, node: str) -> str:
        """Return the node to promote now that the group is assigned to ``node``, or "" if that is still undecided."""
        score = self.scores.get(node)
        if score is None and (self._has_all_data(node) or not (self.uses_scores or self.elects)):
            return node
        if score is not None and score >= 0:
            return node
        approved = [other for other, other_score in sorted(self.scores.items()) if other_score >= 0]
        rival = max((other for other in approved if other in self.candidates), key=self.scores.__getitem__, default="")
        if score is None and rival and self.ballots.get(node, "") == self.ballots.get(rival) != "":
            return node  # The agent had the same facts about both instances, and merely broke the tie.
        if score is None and approved and not rival and node == self.primary:
            return node  # The agent prefers an outdated instance, such as a former primary that has diverged.
        return rival
