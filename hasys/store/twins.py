"""Two machines that are one member: a copied folder, or a cloned machine with its addresses.

A guard that was replaced is never heard again, for the next one starts after its end. So when keep-alives of an earlier
guard go on after those of a later one, both live. One late datagram may look the same: it takes several. Here it is
found out and told; which of the two is wrong only people know.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from hasys.lease.facts import NodeFacts
from hasys.lease.wire import KeepAlive

MIN_ALTERNATIONS = 3
"""How often an earlier guard must be heard after another one."""
EXPIRY_SECONDS = 30.0
"""Seconds since its last return after which there is one again."""
_MAX_BOOT_IDS = 8


@dataclass(slots=True)
class _GuardHistory:
    seqs: dict[str, int] = field(default_factory=dict)
    """Boot -> number of its newest keep-alive, in the order of their first words."""
    last_boot: str = ""
    alternations: int = 0
    alternated_at: float = 0.0
    """Of the last return."""


class DuplicateDetector:
    """Which nodes speak with two voices to a store that leads. Times are the caller's."""

    def __init__(self, local: str = "") -> None:
        """``local``: the node of the store that asks."""
        self._local = local
        self._nodes: dict[str, _GuardHistory] = {}

    def accept_keepalive(self, message: KeepAlive, now: float, *, relayed: bool) -> bool:
        """Take note of a verified keep-alive. False: it comes from a double of this very node, whose own guard needs no
        other store to pass on what it says."""
        history = self._nodes.setdefault(message.node, _GuardHistory())
        last_seq = history.seqs.get(message.boot)
        if last_seq is None or message.seq > last_seq:  # copies of earlier ones say nothing
            if last_seq is not None and message.boot != history.last_boot:
                history.alternations = history.alternations + 1 if now < history.alternated_at + EXPIRY_SECONDS else 1
                history.alternated_at = now
            history.seqs[message.boot], history.last_boot = message.seq, message.boot
            if len(history.seqs) > _MAX_BOOT_IDS:
                del history.seqs[next(iter(history.seqs))]
        return not (relayed and message.node == self._local)

    def duplicated_nodes(self, now: float) -> frozenset[str]:
        """Nodes of which there are two now."""
        return frozenset(
            node
            for node, history in self._nodes.items()
            if history.alternations >= MIN_ALTERNATIONS and now < history.alternated_at + EXPIRY_SECONDS
        )

    def mark_duplicates(self, facts: Mapping[str, NodeFacts], now: float) -> Mapping[str, NodeFacts]:
        """Such a node keeps what it has, is given nothing more, and says why."""
        duplicated = self.duplicated_nodes(now) & facts.keys()
        marked = {n: replace(facts[n].health, armed=False, message=duplicate_message(n)) for n in duplicated}
        return (
            {**facts, **{n: replace(facts[n], health=health) for n, health in marked.items()}} if duplicated else facts
        )


def duplicate_message(node: str) -> str:
    """Why such a node is not ready."""
    return f"two machines run as {node}: a copy of its folder, or a clone of the machine; stop hasys on the wrong one"
