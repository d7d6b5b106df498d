"""A node's access to the state that the instances of a promotable resource share, and the changes that it makes.

Every change replaces the revision on which it was based, or is computed again. The outcome of a request can be unknown,
so applying a change twice must have the same effect as applying it once.
"""

import secrets
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass

import anyio

from hasys.api.schema.promotion import MAX_NOTIFICATIONS, SCORE_ATTRIBUTE, record_of, score_of
from hasys.api.schema.resource_versions import is_in_lower_range
from hasys.model.errors import Unavailable, Unknown
from hasys.model.promotion_record import PromotionRecord
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

POLL_SECONDS = 0.2
"""The interval at which a waiting task checks the conditions that no event announces."""
OUTDATED, CURRENT, RESTARTED = (
    pb.PromotableInstance.Outdated,
    pb.PromotableInstance.Current,
    pb.PromotableInstance.Restarted,
)
GIVEN_UP_ATTRIBUTE = "hasys-given-up-term"
"""The permanent node attribute with the last term in which the node was the primary, and its writes were given up."""
LOST_ATTRIBUTE = "hasys-lost-term"
"""The same for the last term that ended without a demotion."""

Change = Callable[[pb.Promotion], None]
Sender = Callable[[api_pb2.ChangePromotionRequest], Awaitable[api_pb2.ChangePromotionResponse]]


@dataclass(frozen=True, slots=True)
class GroupState:
    """What this node knows about the group of a promotable resource."""

    nodes: tuple[str, ...] = ()
    lost_nodes: frozenset[str] = frozenset()
    holder: str = ""
    """The node to which the group is assigned, or ""."""
    leaving: str = ""
    """The node that is stopping the group gracefully, or ""."""
    loss_accepted_epoch: int = 0
    is_in_maintenance: bool = False
    may_move_here: bool = True
    """Whether the group would move to this node without an operator, if it failed on its holder."""
    is_requested: bool = False
    """Whether an operator's command has stopped the group, or has assigned it to another node."""
    destination: str = ""
    """The node to which a planned move is being prepared, or ""."""
    destination_until: int = 0
    unready_nodes: frozenset[str] = frozenset()
    """The nodes whose guard is in contact, but whose agent may be down. A Ready node that loses power is not one."""


class SharedState:
    """The latest shared state that this node has seen."""

    def __init__(self, node: str, resource: pb.OcfResource, send: Sender) -> None:
        metadata = resource.metadata
        self.value = pb.Promotion()
        """The state. Callers must not modify it."""
        self.record = PromotionRecord()
        self._request = api_pb2.ChangePromotionRequest(
            node=node, group=metadata.group, name=metadata.name, uid=metadata.uid
        )
        self._send = send
        self._version = -1
        self._changed = anyio.Event()
        self.observe(resource.status.promotion, metadata.resource_version)

    def instance(self, node: str) -> pb.PromotableInstance:
        return self.value.instances.get(node) or pb.PromotableInstance()

    def observe(self, value: pb.Promotion, version: int) -> None:
        """Take a state from the store, unless a newer one is known. A response can overtake the watch."""
        if version > self._version or is_in_lower_range(version, self._version):
            self._version, self.value, self.record = version, value, record_of(value)
            self.wake()

    def wake(self) -> None:
        """Make every waiting task check its condition."""
        event, self._changed = self._changed, anyio.Event()
        event.set()

    async def wait_for_change(self) -> None:
        with anyio.move_on_after(POLL_SECONDS):
            await self._changed.wait()

    async def wait_until(self, condition: Callable[[], object]) -> None:
        while not condition():
            await self.wait_for_change()

    async def change(self, *changes: Change, epoch: int = 0) -> None:
        """Store the changes together, and retry while the store is unavailable. Raise ``Refused`` if it refuses them.

        A new term needs the ``epoch`` of the group on this node.
        """
        while True:
            request = api_pb2.ChangePromotionRequest(epoch=epoch, promotion=self.value)
            request.MergeFrom(self._request)
            for change in changes:
                change(request.promotion)
            if request.promotion == self.value:
                return
            try:
                response = await self._send(request)
            except Unavailable, Unknown:
                await anyio.sleep(POLL_SECONDS)
                continue
            self.observe(response.promotion, response.resource_version)
            if response.changed:
                return
            if self.value.revision == request.promotion.revision:  # The server that responded is out of date.
                await self.wait_for_change()


def last_sequence(state: pb.Promotion) -> int:
    """Return the sequence number of the latest notification, or 0."""
    return state.notifications[-1].sequence if state.notifications else 0


def find_absent(state: pb.Promotion, group: GroupState) -> set[str]:
    """Return the Standbys that were lost or stopped before the primary could drop them, unless that primary runs."""
    record = record_of(state)
    present = record.current.intersection(group.nodes) - group.lost_nodes
    return set() if state.primary in present else {*record.current, *record.restarted} - present - {state.primary}


def notify(notification_type: str, operation: str, node: str) -> Change:
    """Return the change that sends a notification about an action on ``node`` to every running instance."""
    identifier = secrets.token_hex(8)

    def change(state: pb.Promotion) -> None:
        if all(notification.id != identifier for notification in state.notifications):
            state.notifications.add(
                sequence=last_sequence(state) + 1,
                id=identifier,
                type=notification_type,
                operation=operation,
                node=node,
                promoted=state.primary if record_of(state).is_serving else "",
                term=state.term,
            )
            del state.notifications[:-MAX_NOTIFICATIONS]

    return change


def mark_stopped(node: str) -> Change:
    """Return the change that records that the instance on ``node`` has stopped, so that only its disk has data."""

    def change(state: pb.Promotion) -> None:
        if node in state.instances:
            instance = state.instances[node]
            if instance.data == CURRENT or instance.running:
                state.chosen = "" if state.chosen == node else state.chosen
            instance.running = False
            instance.data = RESTARTED if instance.data == CURRENT else instance.data

    return change


def mark_outdated(node: str) -> Change:
    """Return the change that keeps the instance on ``node`` from being promoted until it has followed a primary."""

    def change(state: pb.Promotion) -> None:
        if node in state.instances:
            state.instances[node].data = OUTDATED
            state.chosen = "" if state.chosen == node else state.chosen

    return change


def mark_commits_lost(node: str) -> Change:
    """Return the change that rules out an instance, and the Standbys that may lack what it alone has acknowledged."""

    def change(state: pb.Promotion) -> None:
        record = record_of(state)
        standbys = (record.current | record.restarted) - {state.primary}
        for name in standbys if node in standbys else (node,):
            mark_outdated(name)(state)

    return change


def mark_writes_given_up(node: str) -> Change:
    """Return the change that makes a former primary quarantine its data before it follows the next one."""

    def change(state: pb.Promotion) -> None:
        if node in state.instances:
            state.instances[node].forever_attributes[GIVEN_UP_ATTRIBUTE] = str(state.instances[node].term)

    return change


def was_lost_as_primary(instance: pb.PromotableInstance) -> bool:
    """Return whether the instance has failed with writes that it may not have sent, and has not been current since."""
    return instance.forever_attributes.get(LOST_ATTRIBUTE) == str(instance.term)


def clear_reboot_attributes(node: str) -> Change:
    def change(state: pb.Promotion) -> None:
        if node in state.instances:
            state.instances[node].reboot_attributes.clear()

    return change


def clear_scores(state: pb.Promotion) -> None:
    """Delete every score that allows a promotion, so that an agent which elects the primary decides again."""
    for instance in state.instances.values():
        if (score_of(instance) or 0) >= 0:
            instance.reboot_attributes.pop(SCORE_ATTRIBUTE, None)


def find_departed(state: pb.Promotion, group: GroupState) -> list[str]:
    """Return the nodes whose instances the state counts on although they no longer receive the primary's changes."""
    return sorted(
        node
        for node, instance in state.instances.items()
        if node != state.primary
        and (
            node not in group.nodes
            or (node in group.lost_nodes and (instance.running or instance.data != OUTDATED))
            or instance.data == RESTARTED
            or (instance.data == CURRENT and instance.term != state.term)
        )
    )


def drop(state: pb.Promotion, nodes: Collection[str], group: GroupState) -> None:
    """Record that the instances on these nodes have fallen behind the primary."""
    for node in nodes:
        mark_outdated(node)(state)
        if node not in group.nodes:
            del state.instances[node]
        elif node in group.lost_nodes:
            state.instances[node].running = False
            state.instances[node].reboot_attributes.clear()
