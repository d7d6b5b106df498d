"""How a node stands: in contact or lost, fit to take a group or not, and when that will have to be asked again.

A node counts as in contact while it *confirms*: its keep-alives name a recent grant. One that is heard but deaf must
lose its groups like a silent one, so silence is counted from the last confirmation.
"""

from __future__ import annotations

from dataclasses import dataclass

from hasys.model.networks import ONLY_SMALL
from hasys.model.records import NodeState
from hasys.model.timing import over
from hasys.model.view import Group, Node, View


@dataclass(frozen=True, slots=True)
class Condition:
    """The state of a node and, unless it is Ready, why. ``why`` holds no running figures: it is stored."""

    state: NodeState
    why: str = ""

    @property
    def ready(self) -> bool:
        return self.state is NodeState.READY

    @property
    def lost(self) -> bool:
        return self.state is NodeState.LOST


NOT_HEARD = Condition(NodeState.NOT_READY, "not heard yet")
"""Nothing is known under this leader, for or against the node."""
NO_AGENT = Condition(NodeState.NOT_READY, "its agent does not run")


def listening(view: View) -> float:
    """How long a new leader listens before it may call a node lost.

    A guard asks the lost leader within one keep-alive period, all stores after one retry, confirms at once; two of
    these may be lost.
    """
    return view.timing.keepalive + 3 * view.timing.retry + 2 * view.timing.rtt


def boot_grace(view: View) -> float:
    """How long after a cold start absence proves nothing: machines do not boot at the same instant."""
    return 2 * view.timing.ttl


def first_look(view: View) -> float:
    """When a new leader has heard everybody who can be heard."""
    return view.leader_since + (boot_grace(view) if view.cold else listening(view))


def earlier_grants_over(view: View) -> float:
    """From when on a new leader can let another node have a group."""
    return view.silent_since + over(view.timing.ttl)


def contact_since(node: Node, view: View) -> float:
    """The moment from which the silence of a node counts."""
    base = max(view.silent_since, first_look(view) - view.timing.suspicion)
    last = contact(node, view)
    return base if last is None else max(last, base)


def contact(node: Node, view: View) -> float | None:
    """When the node was last heard while it heard us too; None: never."""
    heard, confirmed = node.seen.heard, node.seen.confirmed
    if heard is None or confirmed is None:
        return None
    return heard if heard - confirmed <= view.timing.leader_fallback else confirmed


def lost_at(node: Node, view: View) -> float:
    """When the node will count as lost unless it is heard again; already past: it is lost."""
    return contact_since(node, view) + view.timing.suspicion


def in_contact(node: Node, view: View) -> bool:
    """Has this leader a fresh confirmation of the node? Not yet after another election, whatever this store heard when
    it led before: nothing that the guard says of itself is known."""
    last = contact(node, view)
    return bool(node.seen.boot_id) and last is not None and view.now < last + view.timing.suspicion


def condition_of(node: Node, view: View) -> Condition:
    """The contract's node state with its reason."""
    record, seen = node.record, node.seen
    if not node.runs_groups:
        return Condition(NodeState.READY) if seen.connected else Condition(NodeState.LOST, "its store does not answer")
    if record.fence_confirmed and not in_contact(node, view):
        return Condition(NodeState.LOST, "an operator confirmed that it is off")
    if view.now >= lost_at(node, view):
        deaf = seen.heard is not None and view.now < seen.heard + view.timing.suspicion
        if record.shutdown_boot_id and not deaf:
            return Condition(NodeState.LOST, "it was shut down in order")
        return Condition(NodeState.LOST, "it is heard but hears nothing" if deaf else "no keep-alive")
    if contact(node, view) is None or not seen.boot_id:
        return NOT_HEARD
    if node.leaving:
        return Condition(NodeState.DRAINED, "by an operator" if record.drained else "it shuts down")
    if not seen.armed:
        return Condition(NodeState.NOT_READY, seen.message or "its guard is not armed")
    if not seen.agent_alive:
        return NO_AGENT
    if ONLY_SMALL in (seen.cut or ()):
        return Condition(NodeState.NOT_READY, f"not reached at {ONLY_SMALL}: the MTU differs on the way")
    if seen.disk_failed:
        return Condition(NodeState.NOT_READY, seen.message or "its disk takes no writes")
    return Condition(NodeState.READY)


def is_manual(node: str, group: Group, view: View) -> bool:
    """Return whether the group may run on this node, but goes there only on a user's command."""
    info, candidate = view.nodes.get(node), group.candidate(node)
    if info is None or candidate is None:
        return False
    return info.site != view.home if candidate.takeover is None else not candidate.takeover
