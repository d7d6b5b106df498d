"""The manager's in-memory state of one cluster. The module uses no clock and no network.

Each part of the state carries the revision of its last change, so that a browser receives only the differences.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, MutableSequence
from dataclasses import dataclass, field, replace
from itertools import count

from hasys.api.client.resumable_watch import event_position
from hasys.api.schema.adoption_view import is_with_other_manager
from hasys.api.schema.internal_commands import is_internal
from hasys.api.schema.kinds import Ref, metadata, ref_of, unwrap_resource
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.protobuf_time_conversion import format_duration
from hasys.api.schema.redaction import hide_command
from hasys.api.schema.resource_versions import rewind_event_position
from hasys.api.schema.user_roles import Permissions, Role, access_applies_to_user, compute_permissions
from hasys.api.schema.virtual_ip_interfaces import applies_to_node, interface_on
from hasys.api.schema.visibility import Visibility
from hasys.manager.last_failovers import LastFailovers
from hasys.manager.seen_events import SeenEvents
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.cluster_level import BASE_LEVEL, HIDDEN_ENVIRONMENT
from hasys.model.coded_messages import msg
from hasys.model.farm_names import farm_of
from hasys.model.placement_records import NodeState
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

MAX_RECENT_EVENTS = 200
"""The number of recent events that are held in memory for the live stream. The database has all events."""
INITIAL_EVENTS = 20
"""The number of recent events that a newly connected browser receives."""


@dataclass(slots=True)
class SentRevisions:
    """The revisions of a cluster's state that one browser has received, so that only changes are sent to it."""

    revision: int = -1
    view: int = 0
    nodes: dict[str, int] = field(default_factory=dict)
    groups: dict[str, int] = field(default_factory=dict)
    event: int = 0
    summary: pb.ClusterNews = field(default_factory=pb.ClusterNews)
    """The summary of the cluster that was last sent."""


@dataclass(frozen=True, slots=True)
class GroupAcknowledgement:
    """The acknowledgement of a group's current problem."""

    event_id: int
    """The ID of the acknowledged event in the event store."""
    level: int
    """The highest :func:`problem_level` that is covered. A higher one ends the acknowledgement."""
    acknowledgement: pb.Acknowledgement
    is_shared: bool = False
    """Whether the event is about a node, so that the comment can be about any group."""

    def carry_over_to_state(self, view: api.GroupView) -> GroupAcknowledgement | None:
        """Return the acknowledgement for the group's new state, or None if the group has recovered or got worse."""
        level = problem_level(view)
        if level is None:
            return self
        return replace(self, level=level) if 0 < level <= self.level else None


def problem_level(view: api.GroupView) -> int | None:
    """Rate the severity of a group's problem, from 0 (needs no attention) to 3 (down).

    - 0: The group needs no attention.
    - 1: The group would not survive the loss of its node.
    - 2: A part of the group has failed.
    - 3: The group is down.
    - None: The group is in transition, so its level is not known yet.
    """
    if view.stopped or is_with_other_manager(view):
        return 0
    if view.phase in ("Starting", "Stopping", "FailingOver"):
        return None
    if view.phase != "Running":
        return 2 if view.phase == "Degraded" else 3
    is_automatic = not (view.paused or view.in_maintenance) and view.failover_mode != "Manual"
    return 0 if view.redundant and is_automatic else 1


class ClusterState:
    """The current status, objects and recent events of one cluster."""

    def __init__(self) -> None:
        self.revision = 0
        self._view: tuple[int, api.ClusterView] = (0, api.ClusterView())
        self._nodes: dict[str, tuple[int, api.NodeView]] = {}
        self._groups: dict[str, tuple[int, pb.GroupNews]] = {}
        self._objects: dict[Ref, objects.Object] = {}
        self._events: deque[tuple[int, objects.Event]] = deque(maxlen=MAX_RECENT_EVENTS)
        self._rights_cache: dict[tuple[str, tuple[str, ...]], Permissions] = {}
        """The permissions by user name and directory groups. Entries are computed on demand and cleared on changes."""
        self._last_event = (0, 0)
        self._seen_events = SeenEvents()
        self._deleted_groups: set[str] = set()
        self._last_failovers = LastFailovers()
        self._changed_at: Mapping[str, int] = {}
        self.acknowledgements: dict[str, GroupAcknowledgement] = {}
        """The acknowledged problems, by group."""

    @property
    def name(self) -> str:
        return self._view[1].name

    @property
    def event_cursor(self) -> str:
        """The position of the last committed event, or "" if there is none."""
        version, number = self._last_event
        return f"e{number}@{version}" if number else ""

    def nodes(self) -> list[api.NodeView]:
        """Return the current view of each node."""
        return [view for _, view in self._nodes.values()]

    def groups(self) -> list[pb.GroupNews]:
        """Return each group in the form in which browsers receive it."""
        return [update for _, update in self._groups.values()]

    def group_views(self) -> list[api.GroupView]:
        """Return the current view of each group."""
        return [update.view for _, update in self._groups.values()]

    def group(self, name: str) -> pb.GroupNews | None:
        """Return the named group, or None if it does not exist."""
        return self._groups[name][1] if name in self._groups else None

    def is_volume_syncing(self, group: str) -> bool:
        """Return whether DRBD is resynchronizing a volume of the group."""
        resources = self._groups[group][1].view.resources if group in self._groups else ()
        stored = (self._objects.get(Ref(resource.kind, group, resource.name)) for resource in resources)
        uids = {metadata(obj).uid for obj in stored if obj is not None}
        volumes = (volume for node in self.nodes() for uid, volume in node.figures.volumes.items() if uid in uids)
        return any(peer.state in ("SyncSource", "SyncTarget") for volume in volumes for peer in volume.peers)

    # ------------------------------------------------------------ acknowledgements
    def restore_acknowledgements(self, stored: Mapping[str, GroupAcknowledgement]) -> None:
        """Add the acknowledgements that the previous run of the manager stored. Newer ones take precedence."""
        self.acknowledgements = {**stored, **self.acknowledgements}
        for view in self.group_views():
            self._update_group(view)

    def acknowledge_group_problem(
        self, group: str, event_id: int, acknowledgement: pb.Acknowledgement | None, *, is_shared: bool = False
    ) -> None:
        """Acknowledge the group's current problem. An ``acknowledgement`` of None withdraws the existing one."""
        update = self.group(group)
        self.acknowledgements.pop(group, None)
        if acknowledgement is not None and update is not None and problem_level(update.view) != 0:
            self.acknowledgements[group] = GroupAcknowledgement(
                event_id, problem_level(update.view) or 3, acknowledgement, is_shared
            )
        if update is not None:
            self._update_group(update.view)

    # ------------------------------------------------------------ updates from the cluster
    def apply_status(self, status: api.StatusResponse, changed_at: Mapping[str, int] | None = None) -> None:
        """Apply a complete status. One arrives every second and is mostly unchanged.

        ``changed_at`` holds the observed times at which groups stopped or began to serve, in microseconds since 1970.
        """
        self._changed_at = changed_at or {}
        view = api.ClusterView()
        view.CopyFrom(status.cluster)
        view.ClearField("time")  # each live message carries its own time
        view.ClearField("commits")
        if view != self._view[1]:
            self._view = (self._increment_revision(), view)
        for node in status.nodes:
            node.lease.ClearField("remaining")  # changes constantly; the node's page queries it
            node.guard.ClearField("lag")
            if self._has_stale_reports(node):
                node.ClearField("figures")  # the stream repeats the node's last metrics
            if self._nodes.get(node.name, (0, None))[1] != node:
                self._nodes[node.name] = (self._increment_revision(), node)
        self._remove_missing_parts(self._nodes, {node.name for node in status.nodes})
        for group in status.groups:
            self._update_group(group)
        self._remove_missing_parts(self._groups, {group.name for group in status.groups})
        for removed in self.acknowledgements.keys() - self._groups.keys():
            del self.acknowledgements[removed]

    def apply_object_changes(self, changes: Iterable[api.Change], version: int = 0) -> list[objects.Event]:
        """Apply changes from the object watch of a server at ``version``, and return the events among them.

        An uncommitted event is returned only once. It is returned again, with its name, when it is committed.
        """
        self._last_event = rewind_event_position(self._last_event, version)
        events, groups = [], set()
        for change in changes:
            if change.type in (api.WatchResponse.SYNCED, api.WatchResponse.PROGRESS):
                continue
            ref = ref_of(change.object)
            if ref.kind == "Event":
                hide_command(change.object.event)  # An older cluster sends it, and alerts would pass it on.
                if change.object.event.reason == "GroupDeleted":
                    self._deleted_groups.add(change.object.event.regarding.name)
                is_new = self._note_event(change.object.event)
                if is_new or change.object.event.metadata.name:
                    events.append(change.object.event)
                if is_new and not is_internal(change.object.event):
                    self._events.append((self._increment_revision(), change.object.event))
                if is_new:
                    self._last_failovers.observe(change.object.event)
                continue
            if change.type == api.WatchResponse.DELETED:
                self._objects.pop(ref, None)
            else:
                self._objects[ref] = change.object
            if ref.kind in ("Access", "Group", "Cluster"):
                self._rights_cache.clear()
                self._increment_revision()
            groups.add(ref.name if ref.kind == "Group" else ref.group)
        for name in groups & self._groups.keys():
            self._update_group(self._groups[name][1].view)
        return events

    def _note_event(self, event: objects.Event) -> bool:
        """Return whether the event is new. A restarted watch repeats all events, and a commit the uncommitted ones."""
        if event.metadata.name:
            if (position := event_position(event)) <= self._last_event:
                return False
            self._last_event = position
        return self._seen_events.add(event)

    @property
    def has_objects(self) -> bool:
        return bool(self._objects)

    def label_of_groups(self, key: str) -> dict[str, str]:
        """Return the value of a label, which may be empty, for every stored group."""
        groups = (obj.group.metadata for ref, obj in self._objects.items() if ref.kind == "Group")
        return {metadata.name: metadata.labels.get(key, "") for metadata in groups}

    def clear_objects(self) -> None:
        """Drop all objects. A restarted watch delivers the existing ones again."""
        self._objects.clear()

    def _update_group(self, view: api.GroupView) -> None:
        update = self._build_group_update(view)
        if self._groups.get(view.name, (0, None))[1] != update:
            self._groups[view.name] = (self._increment_revision(), update)

    def _build_group_update(self, view: api.GroupView) -> pb.GroupNews:
        """Combine a group's view with its stored objects, and update or end its acknowledgement."""
        update = pb.GroupNews(view=view, last_failover=self._last_failovers.get(view.name))
        if (previous := self.acknowledgements.pop(view.name, None)) and (
            current := previous.carry_over_to_state(view)
        ) is not None:
            self.acknowledgements[view.name] = current
            update.acknowledged.CopyFrom(current.acknowledgement)
        stored = self._objects.get(Ref("Group", "", view.name))
        if stored is not None:
            update.labels.update(stored.group.metadata.labels)
            assignment = stored.group.status.assignment
            if view.seats or view.active in ("", assignment.node):  # Otherwise a takeover is not recorded yet.
                set_prose(update, cause=get_prose(assignment, "cause"))
            update.version = stored.group.status.resources_version
            if not view.nodes:
                update.nodes.extend(node.name for node in stored.group.spec.nodes)
        if view.held_by and view.held_by == view.failover.node:  # The stored assignment is that of the failed node.
            set_prose(update, cause=get_prose(update.last_failover, "cause"))
        if (since := self._serving_changed_at(view, stored)) is not None:
            update.since.FromMicroseconds(since)
        replication: dict[str, str] = {}
        interfaces: set[str] = set()
        for member in view.resources:
            obj = self._objects.get(Ref(member.kind, view.name, member.name))
            if obj is None:
                continue
            if member.kind == "VirtualIP" and self._is_address_in_use(obj.virtual_ip.spec, view):
                update.addresses.append(obj.virtual_ip.spec.address.partition("/")[0])
            if member.kind == "VirtualIP":
                interfaces.update(_list_interfaces(obj.virtual_ip.spec))
            body = unwrap_resource(obj)
            for node, replica in body.status.copies.items() if body is not None else ():
                replication[f"{member.name}/{node}"] = self._replica_state(node, replica.state, member)
            for reported in member.copies:  # for a directory, the primary knows more than each replica
                replication[f"{member.name}/{reported.node}"] = _describe_replica(reported)
        update.interfaces.extend(sorted(interfaces))
        if replication:
            set_prose(update, replication=replication)
        return update

    def _is_address_in_use(self, spec: objects.VirtualIPSpec, view: api.GroupView) -> bool:
        """Return whether the virtual IP belongs to a node that runs the group, or else to the primary site."""
        nodes = {view.active, *(node for node, role in view.nodes.items() if role == "Active")} - {""}
        nodes = nodes or {node.name for node in self.nodes() if node.site == self._view[1].home}
        return not nodes or any(applies_to_node(spec, node) for node in nodes)

    def _has_stale_reports(self, node: api.NodeView) -> bool:
        """Return whether the node's last reports may be outdated: it is lost, or nobody passes its reports on."""
        cluster = self._view[1]
        is_observed = cluster.observed and (node.name == cluster.member or node.state == NodeState.READY)
        return node.state == NodeState.LOST or (cluster.voters > 0 and not cluster.quorum and not is_observed)

    def _replica_state(self, name: str, reported: str, resource_view: api.ResourceView) -> str:
        """Return the state of a node's replica. The store keeps the last report, however old it is."""
        node = self._nodes[name][1] if name in self._nodes else api.NodeView()
        deposed = reported == "Primary" and name != resource_view.node and node.state == NodeState.NOT_READY
        if deposed or self._has_stale_reports(node):
            return "Unknown"
        if not self._view[1].observed:
            return reported
        # The store has not heard of a takeover, but a replicated resource runs only on its primary.
        return "Primary" if (name, "Running") == (resource_view.node, resource_view.state) else "Unknown"

    def _serving_changed_at(self, view: api.GroupView, stored: objects.Object | None) -> int | None:
        """Return when the group stopped serving, or began to serve without a majority. None means not applicable."""
        times = [self._changed_at[view.name]] if view.name in self._changed_at else []
        if not view.active and stored is not None and stored.group.status.phase not in ("Running", "Degraded"):
            times.append(stored.group.status.phase_since.ToMicroseconds())
        return min(filter(None, times), default=None)

    def _remove_missing_parts[Part](self, parts: dict[str, tuple[int, Part]], present: set[str]) -> None:
        for name in parts.keys() - present:
            del parts[name]
            self._increment_revision()

    def _increment_revision(self) -> int:
        self.revision += 1
        return self.revision

    @property
    def is_too_old(self) -> bool:
        """Whether the cluster has yet to be upgraded to the oldest release that this version works with."""
        return any(obj.cluster.status.level < BASE_LEVEL for ref, obj in self._objects.items() if ref.kind == "Cluster")

    # ------------------------------------------------------------ authorization
    def rights(self, user_name: str, directory_groups: tuple[str, ...] = ()) -> Permissions:
        """Return a user's permissions as the cluster computes them."""
        key = (user_name, directory_groups)
        if key not in self._rights_cache:
            accesses = [obj.access for ref, obj in self._objects.items() if ref.kind == "Access"]
            groups = [obj.group for ref, obj in self._objects.items() if ref.kind == "Group"]
            self._rights_cache[key] = compute_permissions(
                (obj for obj in accesses if access_applies_to_user(obj, *key)), groups
            )
        return self._rights_cache[key]

    def visibility(self, can_see: Callable[[pb.GroupNews], bool], deleted_groups: Iterable[str] = ()) -> Visibility:
        """Return the filter for a user who may see the groups that ``can_see`` selects.

        The filter refers to no changing state, so another thread can use it.
        """
        levels = (obj.cluster.status.level for ref, obj in self._objects.items() if ref.kind == "Cluster")
        hides = next(levels, HIDDEN_ENVIRONMENT) >= HIDDEN_ENVIRONMENT
        if can_see(pb.GroupNews()):
            return Visibility(lambda group: True, hides_environment=hides)
        views, stored = self.group_views(), dict(self._objects)
        names = {*self._groups, *self._deleted_groups, *deleted_groups}
        names.update(ref.name for ref in stored if ref.kind == "Group")
        visible = {name for name in names if can_see(self.group(name) or pb.GroupNews(view=api.GroupView(name=name)))}

        def list_members() -> Iterator[objects.Metadata]:
            yield from (metadata(obj) for ref, obj in stored.items() if ref.group)
            for view in views:
                for members in (view.resources, view.monitors):
                    yield from (objects.Metadata(name=member.name, group=view.name) for member in members)

        return Visibility(lambda group: farm_of(group) in visible, lambda: names, list_members, hides_environment=hides)

    def ceiling_of(self, manager: str) -> str:
        """Return the highest role that a user has through the named manager, or "" if that is not known."""
        obj = self._objects.get(Ref("Manager", "", manager))
        return "" if obj is None else str(Role(obj.manager.spec.ceiling))

    def user_groups_with_permissions(self, directory_groups: Iterable[str]) -> list[str]:
        """Return the directory groups that have permissions in this cluster. A user may be in hundreds of others."""
        accesses = [item.access for ref, item in self._objects.items() if ref.kind == "Access"]
        return [
            item for item in directory_groups if any(access_applies_to_user(access, "", (item,)) for access in accesses)
        ]

    def unused_object_name(self, kind: str, base: str) -> str:
        """Return a name for a new cluster-wide object of this kind: ``base``, with a number appended if it is taken."""
        candidates = (f"{base}-{n}" if n > 1 else base for n in count(1))
        return next(name for name in candidates if Ref(kind, "", name) not in self._objects)

    # ------------------------------------------------------------ updates for a browser
    def take_unsent_changes(
        self, sent: SentRevisions, can_see: Callable[[pb.GroupNews], bool]
    ) -> pb.ClusterNews | None:
        """Return the changes that a browser has not received, and record them in ``sent``.

        ``can_see`` selects the groups that the user may see. The result is None if the revision is unchanged.
        """
        if sent.revision == self.revision:
            return None
        update, visibility = pb.ClusterNews(), self.visibility(can_see)
        if sent.view != self._view[0] or sent.revision < 0:
            update.view.CopyFrom(visibility.filtered(self._view[1]))
            sent.view = self._view[0]
        visible = {name: part for name, part in self._groups.items() if can_see(part[1])}
        update.nodes.extend(map(visibility.filtered, _unsent_parts(self._nodes, sent.nodes, update.gone_nodes)))
        groups = _unsent_parts(visible, sent.groups, update.gone_groups)
        update.groups.extend(visibility.filtered(group, is_of_group=True) for group in groups)
        for group in update.groups:
            if group.acknowledged.word:
                entry = self.acknowledgements.get(group.view.name)
                redact = (
                    visibility.redact_group_text if entry and not entry.is_shared else visibility.redact_shared_text
                )
                group.acknowledged.word = redact(group.acknowledged.word)
        unsent = [event for revision, event in self._events if revision > sent.event]
        for event in unsent if sent.event else unsent[-INITIAL_EVENTS:]:
            if visibility.allows(event):
                update.events.append(visibility.filtered(event))
        sent.event = sent.revision = self.revision
        return update


def _list_interfaces(spec: objects.VirtualIPSpec) -> list[str]:
    """Return the interfaces of a virtual IP in the form of ``GroupNews.interfaces``."""
    if spec.interface.name and not spec.nodes:
        return [spec.interface.name]
    return [f"{node}/{name}" for node in spec.nodes or spec.interface.per_node if (name := interface_on(spec, node))]


def _describe_replica(replica: api.CopyView) -> str:
    """Return the state of a directory replica, with its age if it lags."""
    if not replica.age.seconds:
        return replica.state
    return msg("manager_view.replica_age", "{state}, {age} old", state=replica.state, age=format_duration(replica.age))


def _unsent_parts[Part](
    parts: Mapping[str, tuple[int, Part]], sent: dict[str, int], removed: MutableSequence[str]
) -> list[Part]:
    """Return the nodes or groups whose revision differs from the one that a browser has received.

    Update ``sent``, which holds the received revisions, and add deleted names to ``removed``.
    """
    for name in sent.keys() - parts.keys():
        del sent[name]
        removed.append(name)
    changed = [(name, revision, part) for name, (revision, part) in parts.items() if sent.get(name) != revision]
    sent.update((name, revision) for name, revision, _ in changed)
    return [part for _, _, part in changed]
