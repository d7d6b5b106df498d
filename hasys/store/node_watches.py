"""Watches that are limited to the objects that concern one node.

In a large cluster, the cost of a change then depends only on the few nodes that it concerns. Such a watch has no
history: each read returns the difference from the current state, and the client lists again after a lost connection.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from hasys.api.schema.kinds import Ref, executing_node_of, group_of, metadata, ref_of
from hasys.config import SMALL_CLUSTER_MEMBERS
from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.store.watch import BATCH_BYTES, MAX_BATCH_CHANGES
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import Change, WatchResponse

MAX_QUEUED_EVENTS = 200
"""Number of events that are queued for a watcher that does not read. The newest are kept."""
_VOTERS, _CLUSTER = Ref("Voters", "", ""), Ref("Cluster", "", "")
"""The topics that every watcher subscribes to.

The other topics are a Node, a Group, a node's ``Groups`` and ``Operations``, and a farm's instances (``Seats``).
"""


@dataclass(slots=True, eq=False)
class _Watcher:
    """The state of one open watch."""

    node: str
    kinds: frozenset[str]
    sent: Mapping[Ref, pb.Object] = field(default_factory=dict)
    """The objects as they were last sent to the client."""
    topics: set[Ref] = field(default_factory=set)
    """The topics whose changes can affect those objects."""
    events: deque[pb.Object] = field(default_factory=lambda: deque(maxlen=MAX_QUEUED_EVENTS))
    wakeup: asyncio.Event = field(default_factory=asyncio.Event)
    end_reason: str = ""

    def wants_kind(self, kind: str) -> bool:
        return not self.kinds or kind in self.kinds


class _TopicIndex:
    """An index of objects by topic: a key that a watcher subscribes to, such as "the groups of node n1"."""

    def __init__(self) -> None:
        self._refs: dict[Ref, set[Ref]] = {}
        self._topics: dict[Ref, set[Ref]] = {}

    def lookup(self, topic: Ref) -> list[Ref]:
        return sorted(self._refs.get(topic, ()))

    def put(self, ref: Ref, topics: set[Ref]) -> set[Ref]:
        """Set the topics (subscription keys) under which watchers find an object. Return its old and new topics."""
        previous = self._topics.pop(ref, set())
        if topics:
            self._topics[ref] = topics
        _move_between_topics(self._refs, ref, previous, topics)
        return previous | topics


class NodeWatches:
    """The per-node watches of one API server. The topic index is built only when the first watch needs it."""

    def __init__(self, machine: ClusterStateMachine) -> None:
        self._machine = machine
        self._index: _TopicIndex | None = None
        self._watchers: set[_Watcher] = set()
        self._subscribers: dict[Ref, set[_Watcher]] = {}
        """The watchers by topic."""
        machine.subscribe(self._on_change)

    @property
    def is_required_by_cluster_size(self) -> bool:
        """Whether the cluster is too large for every node to watch every object."""
        return self._machine.count("Node") > SMALL_CLUSTER_MEMBERS

    def end_all(self, reason: str) -> None:
        """End all open watches. New watches may start immediately."""
        for watcher in self._watchers:
            watcher.end_reason = reason
            watcher.wakeup.set()
        self._index = None

    async def watch(self, node: str, kinds: Sequence[str] = ()) -> AsyncGenerator[WatchResponse]:
        """Stream the objects of the given kinds (all if empty) that concern the node.

        The existing objects are sent as ADDED, followed by SYNCED and then by the differences. An object that no longer
        concerns the node is sent as DELETED. Only events that occur after the start are sent. Raises ``Unavailable``
        when this server ends the watch.
        """
        watcher = _Watcher(node, frozenset(kinds))
        self._watchers.add(watcher)
        synced = [Change(type=WatchResponse.SYNCED)]
        try:
            while not watcher.end_reason:
                watcher.wakeup.clear()
                for response in _batch_responses([*self._take_changes(watcher), *synced]):
                    yield response
                synced = []
                await watcher.wakeup.wait()
            raise Unavailable(watcher.end_reason)
        finally:
            self._watchers.remove(watcher)
            _move_between_topics(self._subscribers, watcher, watcher.topics, set())

    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes:
            self.end_all(msg("store_watch.snapshot_installed", "the state was replaced by a snapshot"))
        if self._index is None:
            return
        for change in changes:
            ref, is_event = change.ref, change.ref.kind == "Event"
            topics = self._index.put(ref, set() if change.type == WatchResponse.DELETED else _topics_of(change.object))
            if ref.kind in ("Node", "Fencing"):
                topics.add(Ref("Node", "", ref.name))
            elif ref.kind != "Operation":
                topics.add(Ref("Group", "", group_of(change.object)))
            for watcher in {watcher for topic in topics for watcher in self._subscribers.get(topic, ())}:
                if is_event and watcher.wants_kind("Event"):
                    watcher.events.append(change.object)
                watcher.wakeup.set()

    def _take_changes(self, watcher: _Watcher) -> list[Change]:
        """Return the changes since the watcher's last response, and update its subscriptions."""
        previous, topics = watcher.sent, set[Ref]()
        relevant = ((ref, self._machine.get(ref)) for ref in self._refs_relevant_to_node(watcher, topics))
        watcher.sent = current = {ref: obj for ref, obj in relevant if obj is not None and watcher.wants_kind(ref.kind)}
        _move_between_topics(self._subscribers, watcher, watcher.topics, topics)
        watcher.topics = topics
        changed = {ref: obj for ref, obj in current.items() if previous.get(ref) is not obj}
        modified = {
            ref for ref, obj in changed.items() if ref in previous and metadata(previous[ref]).uid == metadata(obj).uid
        }
        deleted = [obj for ref, obj in previous.items() if current.get(ref) is not obj and ref not in modified]
        changes = [Change(type=WatchResponse.DELETED, object=obj) for obj in deleted]
        for ref, obj in changed.items():
            changes.append(Change(type=WatchResponse.MODIFIED if ref in modified else WatchResponse.ADDED, object=obj))
        while watcher.events:
            changes.append(Change(type=WatchResponse.ADDED, object=watcher.events.popleft()))
        return changes

    def _refs_relevant_to_node(self, watcher: _Watcher, topics: set[Ref]) -> Iterator[Ref]:
        """Yield the objects that concern the watcher's node, and add the topics that were consulted to ``topics``.

        A group follows its resources and monitors, because its status names the version of them that is in effect.
        """
        index = self._get_index()

        def lookup(topic: Ref) -> list[Ref]:
            topics.add(topic)
            return index.lookup(topic)

        if watcher.wants_kind("Operation"):
            yield from lookup(Ref("Operations", "", watcher.node))
        if watcher.kinds == {"Operation"}:
            return
        yield from lookup(_CLUSTER)
        own_groups = [ref.name for ref in lookup(Ref("Groups", "", watcher.node))]
        nodes = {watcher.node, *(ref.name for ref in lookup(_VOTERS))}
        nodes.update(
            node
            for name in own_groups
            if (group := self._machine.group(name))
            for node in _nodes_that_may_run_group(group)
        )
        for name in sorted(nodes):
            topics.add(Ref("Node", "", name))
            yield from (Ref("Node", "", name), Ref("Fencing", "", name))
        instances = [instance.name for name in own_groups for instance in lookup(Ref("Seats", "", name))]
        groups = [Ref("Group", "", name) for name in sorted(self._with_dependencies([*own_groups, *instances]))]
        topics.update(groups)
        for ref in groups:
            yield from self._machine.members_of(ref.name)
        yield from groups

    def _with_dependencies(self, groups: Iterable[str]) -> set[str]:
        """Return the groups, plus the groups that they need (a drill starts those) or that their monitors check."""
        closure, pending = set[str](), list(groups)
        while pending:
            if (name := pending.pop()) not in closure:
                closure.add(name)
                group = self._machine.group(name)
                pending += group.spec.needs if group is not None else ()
                specs = [obj.monitor.spec for obj in self._machine.members_of(name).values() if obj.HasField("monitor")]
                pending += (other for spec in specs if (other := spec.group.name or spec.copy.group))
        return closure

    def _get_index(self) -> _TopicIndex:
        if self._index is None:
            self._index = _TopicIndex()
            for kind in ("Cluster", "Node", "Group", "Operation"):
                for obj in self._machine.list(kind):
                    self._index.put(ref_of(obj), _topics_of(obj))
        return self._index


def _topics_of(obj: pb.Object) -> set[Ref]:
    """Return the topics under which a watcher can find the object without knowing its name."""
    match obj.WhichOneof("kind"):
        case "cluster":
            return {_CLUSTER}
        case "node" if obj.node.spec.role != pb.NodeSpec.Observer or obj.node.spec.copies:
            return {_VOTERS}
        case "group":
            farm = {Ref("Seats", "", obj.group.metadata.owner)} if obj.group.metadata.owner else set()
            return farm | {Ref("Groups", "", node) for node in _nodes_that_may_run_group(obj.group)}
        case "operation" if node := executing_node_of(obj.operation.spec):
            return {Ref("Operations", "", node)}
    return set()


def _nodes_that_may_run_group(group: pb.Group) -> set[str]:
    """Return the nodes on which the group may run or on which some of its resources may still be active."""
    assignment = group.status.assignment
    return {
        assignment.node,
        assignment.previous_node,
        *(holder.node for holder in assignment.earlier),
        *(node.name for node in group.spec.nodes),
        *group.status.adoption.completed,
    } - {""}


def _move_between_topics[Item](table: dict[Ref, set[Item]], item: Item, before: set[Ref], after: set[Ref]) -> None:
    """Move an item in an index from the watch topics (subscription keys) in ``before`` to those in ``after``."""
    for topic in before - after:
        table[topic].remove(item)
        if not table[topic]:
            del table[topic]
    for topic in after - before:
        table.setdefault(topic, set()).add(item)


def _batch_responses(changes: Iterable[Change]) -> Iterator[WatchResponse]:
    """Split changes into responses. They carry no resource version, because such a watch cannot be resumed."""
    response, size = WatchResponse(), 0
    for change in changes:
        if len(response.changes) >= MAX_BATCH_CHANGES or size > BATCH_BYTES:
            yield response
            response, size = WatchResponse(), 0
        response.changes.append(change)
        size += change.ByteSize()
    if response.changes:
        yield response
