"""What a cluster looks like now, each part with a number that grows with its changes. Pure: no clock, no network."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, MutableSequence
from dataclasses import dataclass, field, replace
from itertools import count
from typing import TypeVar

from hasys.api.client.watching import event_place
from hasys.api.schema.access import Rights, Role, names, rights
from hasys.api.schema.convert import show_duration
from hasys.api.schema.kinds import Ref, ref_of, resource
from hasys.manager.past.words import NODE_REASONS, seen_by
from hasys.manager.redaction import Redactor
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model import level
from hasys.model.records import NodeState
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

_Part = TypeVar("_Part")
EVENTS = 200
"""The latest, kept for pages that are opened; the database has all."""
FIRST_EVENTS = 20
"""Of them for a page that was just opened."""


@dataclass(slots=True)
class Told:
    """What one browser knows of a cluster."""

    revision: int = -1
    view: int = 0
    nodes: dict[str, int] = field(default_factory=dict)
    groups: dict[str, int] = field(default_factory=dict)
    event: int = 0
    line: pb.ClusterNews = field(default_factory=pb.ClusterNews)
    """What was told of the cluster itself."""


@dataclass(frozen=True, slots=True)
class Standing:
    """That somebody takes care of what is wrong with a group."""

    event: int
    """By its number in the manager's database."""
    level: int
    """How bad it is at most: what is worse calls for people again."""
    by: pb.Acknowledgement

    def after(self, view: api.GroupView) -> Standing | None:
        """As it is once the group is so; None: it is well, or worse than was acknowledged."""
        level = badness(view)
        if level is None:
            return self
        return replace(self, level=level) if 0 < level <= self.level else None


def badness(view: api.GroupView) -> int | None:
    """0: nobody need care; 1: it would not survive the loss of its node; 2: a part failed; 3: it is down. None: that
    shows in a moment."""
    if view.stopped:
        return 0
    if view.phase in ("Starting", "Stopping", "FailingOver"):
        return None
    if view.phase != "Running":
        return 2 if view.phase == "Degraded" else 3
    return 0 if view.redundant and not view.paused and view.failover_mode != "Manual" else 1


class Picture:
    """Of one cluster."""

    def __init__(self) -> None:
        self.revision = 0
        self._view: tuple[int, api.ClusterView] = (0, api.ClusterView())
        self._nodes: dict[str, tuple[int, api.NodeView]] = {}
        self._groups: dict[str, tuple[int, pb.GroupNews]] = {}
        self._objects: dict[Ref, objects.Object] = {}
        self._events: deque[tuple[int, objects.Event]] = deque(maxlen=EVENTS)
        self._rights: dict[tuple[str, tuple[str, ...]], Rights] = {}
        """By person and his groups of a directory, as they are now; worked out when they are asked for."""
        self.knows_persons = True
        """False: its version knows no rights of persons, everybody may look at everything."""
        self._last_event = (0, 0)
        self._changed_at: Mapping[str, int] = {}
        self.standing: dict[str, Standing] = {}
        """By group."""

    @property
    def name(self) -> str:
        return self._view[1].name

    def nodes(self) -> list[api.NodeView]:
        """Each node as it is."""
        return [view for _, view in self._nodes.values()]

    def groups(self) -> list[pb.GroupNews]:
        """What is told of each group."""
        return [news for _, news in self._groups.values()]

    def views(self) -> list[api.GroupView]:
        """Each group as it is."""
        return [news.view for _, news in self._groups.values()]

    def group(self, name: str) -> pb.GroupNews | None:
        """None: it is gone."""
        return self._groups[name][1] if name in self._groups else None

    # ------------------------------------------------------------ what people take care of
    def stand(self, known: Mapping[str, Standing]) -> None:
        """As it was when the manager ended."""
        self.standing = {**known, **self.standing}
        for view in self.views():
            self._put(view)

    def acknowledge(self, group: str, event: int, by: pb.Acknowledgement | None) -> None:
        """What is wrong with the group now; None: nobody takes care of it any more."""
        news = self.group(group)
        self.standing.pop(group, None)
        if by is not None and news is not None and badness(news.view) != 0:
            self.standing[group] = Standing(event, badness(news.view) or 3, by)
        if news is not None:
            self._put(news.view)

    # ------------------------------------------------------------ what the cluster tells
    def see(self, status: api.StatusResponse, changed_at: Mapping[str, int] | None = None) -> None:
        """Take the whole status, which arrives each second and is mostly unchanged.

        ``changed_at`` holds the observed times at which groups stopped or began to serve, in microseconds since 1970.
        """
        self._changed_at = changed_at or {}
        view = api.ClusterView()
        view.CopyFrom(status.cluster)
        view.ClearField("time")  # each message to a browser has its own
        view.ClearField("commits")
        if view != self._view[1]:
            self._view = (self._next(), view)
        for node in status.nodes:
            node.lease.ClearField("remaining")  # always another one; the page of a node asks for it
            node.guard.ClearField("lag")
            if self._is_unobserved(node):
                node.ClearField("figures")  # the stream repeats the last ones that the node sent
            if self._nodes.get(node.name, (0, None))[1] != node:
                self._nodes[node.name] = (self._next(), node)
        self._forget(self._nodes, {node.name for node in status.nodes})
        for group in status.groups:
            self._put(group)
        self._forget(self._groups, {group.name for group in status.groups})
        for gone in self.standing.keys() - self._groups.keys():
            del self.standing[gone]

    def learn(self, changes: Iterable[api.Change]) -> list[objects.Event]:
        """What the watch of objects tells; returns the new events."""
        events, groups = [], set()
        for change in changes:
            if change.type in (api.WatchResponse.SYNCED, api.WatchResponse.PROGRESS):
                continue
            ref = ref_of(change.object)
            if ref.kind == "Event":
                events.append(change.object.event)
                if (place := event_place(change.object.event)) > self._last_event:  # a watch that begins anew tells all
                    self._last_event = place
                    self._events.append((self._next(), change.object.event))
                continue
            if change.type == api.WatchResponse.DELETED:
                self._objects.pop(ref, None)
            else:
                self._objects[ref] = change.object
            if ref.kind in ("Access", "Group", "Cluster"):
                self._rights.clear()
                self._next()
            groups.add(ref.name if ref.kind == "Group" else ref.group)
        for name in groups & self._groups.keys():
            self._put(self._groups[name][1].view)
        return events

    @property
    def has_objects(self) -> bool:
        return bool(self._objects)

    def forget_objects(self) -> None:
        """The watch begins anew, and tells what there is."""
        self._objects.clear()

    def _put(self, view: api.GroupView) -> None:
        made = self._news_of(view)
        if self._groups.get(view.name, (0, None))[1] != made:
            self._groups[view.name] = (self._next(), made)

    def _news_of(self, view: api.GroupView) -> pb.GroupNews:
        made = pb.GroupNews(view=view)
        if (standing := self.standing.pop(view.name, None)) and (still := standing.after(view)) is not None:
            self.standing[view.name] = still
            made.acknowledged.CopyFrom(still.by)
        stored = self._objects.get(Ref("Group", "", view.name))
        if stored is not None:
            made.labels.update(stored.group.metadata.labels)
            made.cause = stored.group.status.assignment.cause
            made.version = stored.group.status.resources_version
        if (since := self._since(view, stored)) is not None:
            made.since.FromMicroseconds(since)
        for step in view.resources:
            found = self._objects.get(Ref(step.kind, view.name, step.name))
            if found is None:
                continue
            if step.kind == "VirtualIP":
                made.addresses.append(found.virtual_ip.spec.address.partition("/")[0])
            one = resource(found)
            for node, copy in one.status.copies.items() if one is not None else ():
                made.replication[f"{step.name}/{node}"] = self._replica_state(node, copy.state, step)
            for known in step.copies:  # of directories the writer knows more than each of them
                age = f", {show_duration(known.age)} old" if known.age.seconds else ""
                made.replication[f"{step.name}/{known.node}"] = f"{known.state}{age}"
        return made

    def _is_unobserved(self, node: api.NodeView) -> bool:
        """Return whether the node's last reports may be outdated: it is lost, or no leader receives its reports."""
        cluster = self._view[1]
        return node.state == NodeState.LOST or (cluster.voters > 0 and not cluster.quorum)

    def _replica_state(self, name: str, reported: str, resource_view: api.ResourceView) -> str:
        """Return the state of a node's replica. The store keeps the last report, however old it is."""
        node = self._nodes[name][1] if name in self._nodes else api.NodeView()
        deposed = reported == "Primary" and name != resource_view.node and node.state == NodeState.NOT_READY
        return "Unknown" if deposed or self._is_unobserved(node) else reported

    def _since(self, view: api.GroupView, stored: objects.Object | None) -> int | None:
        """Return when the group stopped serving, or began to serve without a majority. None means not applicable."""
        known = [self._changed_at[view.name]] if view.name in self._changed_at else []
        if not view.active and stored is not None and stored.group.status.phase not in ("Running", "Degraded"):
            known.append(stored.group.status.phase_since.ToMicroseconds())
        return min(filter(None, known), default=None)

    def _forget(self, parts: dict[str, tuple[int, _Part]], known: set[str]) -> None:
        for name in parts.keys() - known:
            del parts[name]
            self._next()

    def _next(self) -> int:
        self.revision += 1
        return self.revision

    # ------------------------------------------------------------ who may see what
    @property
    def older(self) -> bool:
        """Is there a member that knows no rights of persons?"""
        levels = [one.cluster.status.level for ref, one in self._objects.items() if ref.kind == "Cluster"]
        return not self.knows_persons or any(known < level.of_kind("Access") for known in levels)

    def rights(self, person: str, directory_groups: tuple[str, ...] = ()) -> Rights:
        """As the cluster itself has them. While it is being upgraded, everybody may look at everything."""
        if self.older:
            return Rights(Role.VIEWER)
        who = (person, directory_groups)
        if who not in self._rights:
            accesses = [one.access for ref, one in self._objects.items() if ref.kind == "Access"]
            groups = [one.group for ref, one in self._objects.items() if ref.kind == "Group"]
            self._rights[who] = rights((one for one in accesses if names(one, *who)), groups)
        return self._rights[who]

    def that_count(self, directory_groups: Iterable[str]) -> list[str]:
        """Of the hundreds that somebody may be in: those that have rights here."""
        accesses = [one.access for ref, one in self._objects.items() if ref.kind == "Access"]
        return [one for one in directory_groups if any(names(access, "", (one,)) for access in accesses)]

    def free_name(self, kind: str, wanted: str) -> str:
        """For a new object of a kind that is in no group: this name, or the next one that none has."""
        numbers = (f"{wanted}-{n}" if n > 1 else wanted for n in count(1))
        return next(name for name in numbers if Ref(kind, "", name) not in self._objects)

    # ------------------------------------------------------------ what a browser is told
    def news(self, told: Told, sees: Callable[[pb.GroupNews], bool]) -> pb.ClusterNews | None:
        """What changed for somebody who ``sees`` these groups since he was told; None: nothing."""
        if told.revision == self.revision:
            return None
        made = pb.ClusterNews()
        if told.view != self._view[0] or told.revision < 0:
            made.view.CopyFrom(self._view[1])
            told.view = self._view[0]
        seen = {name: part for name, part in self._groups.items() if sees(part[1])}
        redactor = Redactor(self.groups() if len(seen) < len(self._groups) else (), sees)
        made.nodes.extend(map(redactor.node, _differing(self._nodes, told.nodes, made.gone_nodes)))
        made.groups.extend(_differing(seen, told.groups, made.gone_groups))
        new = [event for number, event in self._events if number > told.event]
        for event in new if told.event else new[-FIRST_EVENTS:]:
            if _is_about(event, seen) or sees(pb.GroupNews()):
                made.events.append(redactor.event(event))
        told.event = told.revision = self.revision
        return made


def _differing(parts: Mapping[str, tuple[int, _Part]], told: dict[str, int], gone: MutableSequence[str]) -> list[_Part]:
    """The parts that are new to somebody who was ``told`` others, which is noted; ``gone`` gets those that went."""
    for name in told.keys() - parts.keys():
        del told[name]
        gone.append(name)
    new = [(name, number, part) for name, (number, part) in parts.items() if told.get(name) != number]
    told.update((name, number) for name, number, _ in new)
    return [part for _, _, part in new]


def _is_about(event: objects.Event, seen: dict[str, tuple[int, pb.GroupNews]]) -> bool:
    """For somebody who sees these groups, and not all."""
    group = seen_by(event)
    return group in seen if group else event.reason in NODE_REASONS
