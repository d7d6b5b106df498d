"""Detect two machines that run as the same member, after a node's directory was copied or its machine cloned.

A guard that was replaced never sends again, because its successor starts only after it has exited. If keep-alives of an
earlier guard continue after those of a later one, both are therefore alive. A single late datagram looks the same, so
several are required. This module only detects and reports the duplicate; an operator must decide which machine is the
wrong one.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from hasys.lease.leader_view_of_guards import NodeFacts
from hasys.lease.wire import KeepAlive
from hasys.model.coded_messages import msg

MIN_ALTERNATIONS = 3
"""Number of times that an earlier guard must be heard after another one before the node counts as duplicated."""
EXPIRY_SECONDS = 30.0
"""Time after the last alternation at which the node no longer counts as duplicated."""
_MAX_BOOT_IDS = 8


@dataclass(slots=True)
class _GuardHistory:
    """The guards that have sent keep-alives under one node's name."""

    seqs: dict[str, int] = field(default_factory=dict)
    """For each guard's boot ID, the sequence number of its newest keep-alive, in order of first appearance."""
    last_boot: str = ""
    alternations: int = 0
    alternated_at: float = 0.0
    """The time of the last alternation."""


class DuplicateDetector:
    """Detects nodes from which the leader receives the keep-alives of two guards. The caller supplies the times."""

    def __init__(self, local: str = "") -> None:
        """``local`` is the name of this store's node."""
        self._local = local
        self._nodes: dict[str, _GuardHistory] = {}

    def accept_keepalive(self, message: KeepAlive, now: float, *, relayed: bool) -> bool:
        """Record a verified keep-alive, and return whether to process it.

        A relayed keep-alive in the name of this store's own node is rejected. It comes from a clone, because the real
        guard needs no relay.
        """
        history = self._nodes.setdefault(message.node, _GuardHistory())
        last_seq = history.seqs.get(message.boot)
        if last_seq is None or message.seq > last_seq:  # duplicates of earlier keep-alives prove nothing
            if last_seq is not None and message.boot != history.last_boot:
                history.alternations = history.alternations + 1 if now < history.alternated_at + EXPIRY_SECONDS else 1
                history.alternated_at = now
            history.seqs[message.boot], history.last_boot = message.seq, message.boot
            if len(history.seqs) > _MAX_BOOT_IDS:
                del history.seqs[next(iter(history.seqs))]
        return not (relayed and message.node == self._local)

    def duplicated_nodes(self, now: float) -> frozenset[str]:
        """Return the nodes that currently run on two machines."""
        return frozenset(
            node
            for node, history in self._nodes.items()
            if history.alternations >= MIN_ALTERNATIONS and now < history.alternated_at + EXPIRY_SECONDS
        )

    def mark_duplicates(self, facts: Mapping[str, NodeFacts], now: float) -> Mapping[str, NodeFacts]:
        """Return the leader's facts about each guard, with nodes that run on two machines marked as not ready.

        Their health has ``armed`` set to False, and its message gives the reason.

        Such a node keeps its groups but gets no new ones.
        """
        duplicated = self.duplicated_nodes(now) & facts.keys()
        marked = {n: replace(facts[n].health, armed=False, message=duplicate_message(n)) for n in duplicated}
        return (
            {**facts, **{n: replace(facts[n], health=health) for n, health in marked.items()}} if duplicated else facts
        )


def duplicate_message(node: str) -> str:
    """Return the message that explains why a duplicated node is not ready."""
    return msg(
        "node_condition.duplicate",
        t"two machines are running as {node}, because its directory was copied or the machine was cloned; "
        t"stop hasys on the wrong one",
    )
