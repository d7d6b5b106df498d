"""Manage the instances of promotable OCF resources on this node, which keep running while their group is elsewhere."""

from collections.abc import Mapping, Sequence

from anyio.abc import TaskGroup

from hasys.api.schema.adoption_records import adoption_phase
from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds import Ref
from hasys.config import NodeConfig
from hasys.config.state.quarantine import Quarantine
from hasys.model.placement_records import NodeState
from hasys.reconciler.cluster.batched_report_sender import Reporter
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import StoreClient, set_reported_prose
from hasys.reconciler.groups.fence_plan_builder import ref_of
from hasys.reconciler.groups.supervision import is_in_maintenance
from hasys.reconciler.replicas.interfaces import ReplicaManager
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.ocf_promotable.command_server import CommandServer
from hasys.resources.ocf_promotable.commands import NOT_CONNECTED, Mode, Response
from hasys.resources.ocf_promotable.instance import Instance
from hasys.resources.ocf_promotable.service import RECORD_GROUP, NodeServices, parse_local_record
from hasys.resources.ocf_promotable.shared_state import GroupState
from hasys.v1 import objects_pb2 as pb


def find_unready_nodes(nodes: Mapping[str, pb.Node]) -> frozenset[str]:
    """Return the nodes in contact whose agent may be down. A drained node shows that state in either case."""
    states = NodeState.NOT_READY, NodeState.DRAINED
    return frozenset(name for name, node in nodes.items() if node.status.state in states)


def may_move_to(name: str, group: pb.Group, nodes: Mapping[str, pb.Node], groups: Mapping[str, pb.Group]) -> bool:
    """Return whether the group would move to a node by itself. Only the leader knows that, so doubt counts as no."""
    node, holder = nodes.get(name), nodes.get(group.status.assignment.node)
    entry = next((entry for entry in group.spec.nodes if entry.name == name), None)
    if node is None or holder is None or entry is None:
        return False
    failover = pb.Failover()
    failover.CopyFrom(group.spec.failover)
    fill_defaults(failover)
    is_limited = failover.HasField("limit") and len(group.status.failovers) >= failover.limit.failovers
    if failover.mode == failover.Manual or failover.gates or is_limited or group.status.paused:
        return False
    return (
        (entry.takeover == entry.Auto if entry.HasField("takeover") else node.spec.site == holder.spec.site)
        and node.status.state == NodeState.READY.value
        and not (holder.status.maintenance or node.status.maintenance)
        and set(node.status.networks) <= set(holder.status.networks)
        and not _is_barred_by_rule(name, group, groups)
    )


def _is_barred_by_rule(node: str, group: pb.Group, groups: Mapping[str, pb.Group]) -> bool:
    """Apply :func:`hasys.placement.group_rules.find_obstacle` to stored objects, as an agent has no cluster view."""
    rules = group.spec.placement
    present = {name: other for name, other in groups.items() if other.status.assignment.node == node}
    if (rules.with_group and rules.with_group not in present) or present.keys() & set(rules.apart_from):
        return True
    yielding = (other for other in present.values() if group.metadata.name in other.spec.placement.apart_from)
    return any(_is_pinned(other) for other in yielding)


def _is_pinned(group: pb.Group) -> bool:
    phase = adoption_phase(group)
    return group.status.paused or bool(group.status.maintenance) or (phase is not None and not phase.is_managed)


class PromotableInstanceManager(ReplicaManager):
    """Manages all instances of promotable resources on this node."""

    def __init__(
        self,
        config: NodeConfig,
        cache: ObjectCache,
        store: StoreClient,
        reporter: Reporter,
        tasks: TaskGroup,
        base_cgroup: Cgroup,
        records: RuntimeRecords,
        outputs: OutputFiles,
    ) -> None:
        self._node, self._cache, self._reporter = config.name, cache, reporter
        directory = config.data_dir / "promotable"
        self._services = NodeServices(
            config.name,
            base_cgroup,
            records,
            outputs,
            directory,
            CommandServer(directory / "commands", config.run_dir / "ocf.sock", self._execute_command, tasks),
            tasks,
            lambda request: store.change_promotion(request),
            self._describe_group,
            self._report_status,
            reporter.record_event,
            Quarantine(config.quarantine_index_dir),
        )
        self._instances: dict[Ref, Instance] = {}
        self._removed: dict[Ref, Instance] = {}
        """The instances that are being stopped for good."""

    def resume_tracking_replicas(self, previous: ObjectCache) -> set[str]:
        """Track the instances that an earlier agent started, and return their groups. Some may have been deleted."""
        for raw in self._services.records.read_group_records(RECORD_GROUP):
            record = parse_local_record(raw)
            if record.manifest and (ref := ref_of(record.resource)) not in self._instances:
                self._instances[ref] = Instance(self._services, record.resource)
        self.on_cache_changed()
        for instance in self._instances.values():
            if instance.service.local.needs_demotion:  # A fence may be waiting for that.
                instance.ensure_supervised()
        return {ref.group for ref in self._instances}

    def on_cache_changed(self) -> None:
        """Pass the latest shared state to each instance. A change of a status alone wakes no group."""
        for ref, instance in self._instances.items():
            resource = self._cache.resources(ref.group).get(ref.name)
            if isinstance(resource, pb.OcfResource) and resource.metadata.uid == instance.service.resource.metadata.uid:
                instance.observe(resource)

    def get_or_create_instance(self, resource: pb.OcfResource) -> Instance:
        ref = ref_of(resource)
        instance = self._instances.get(ref)
        if instance is not None and instance.service.resource.metadata.uid != resource.metadata.uid:
            self._remove(ref)
        if ref not in self._instances or self._instances[ref].is_finished:
            self._instances[ref] = Instance(self._services, resource, self._removed.get(ref))
        self.on_cache_changed()
        return self._instances[ref]

    def reconcile_standby(self, group: str) -> None:
        """Keep the instances of a group that is not active here running, and stop the unwanted ones."""
        stored = self._cache.groups.get(group, pb.Group())
        is_candidate = any(node.name == self._node for node in stored.spec.nodes)
        is_needed = stored.status.assignment.node not in ("", self._node) and stored.metadata.HasField("deleting")
        self._reconcile(group, keeps_deleted=is_needed, is_candidate=is_candidate)

    def reconcile_active(self, group: str) -> None:
        """Keep the instances of an active group running. The driver demotes that of a deleted resource first."""
        self._reconcile(group, keeps_deleted=True, is_candidate=True)

    async def suspend(self, group: str) -> None:
        """Do nothing, because the instances that a fence leaves are unpromoted."""

    async def give_up_diverged_data(self, group: str) -> None:
        for ref, instance in self._instances.items():
            if ref.group == group:
                instance.give_up_diverged_data()

    def _reconcile(self, group: str, *, keeps_deleted: bool, is_candidate: bool) -> None:
        wanted = set()
        for resource in self._cache.resources(group).values() if is_candidate else ():
            if isinstance(resource, pb.OcfResource) and resource.spec.promotable:
                if not resource.metadata.HasField("deleting"):
                    self.get_or_create_instance(resource).ensure_supervised()
                elif not keeps_deleted:
                    continue
                wanted.add(ref_of(resource))
        for ref in [ref for ref in self._instances if ref.group == group and ref not in wanted]:
            self._remove(ref)

    def _remove(self, ref: Ref) -> None:
        instance = self._instances.pop(ref)
        self._removed = {other: removed for other, removed in self._removed.items() if not removed.is_finished}
        if not instance.is_finished:
            self._removed[ref] = instance
            self._services.tasks.start_soon(instance.remove)

    async def _execute_command(self, caller: str, argv: Sequence[str]) -> Response:
        uid, _, mode = caller.partition(" ")
        for instance in (*self._instances.values(), *self._removed.values()):
            if instance.service.resource.metadata.uid == uid and not instance.is_finished and mode in Mode.__members__:
                return await instance.service.execute_command(Mode[mode], argv)
        return Response(NOT_CONNECTED, error="hasys does not run this resource on this node")

    def _describe_group(self, resource: pb.OcfResource) -> GroupState:
        cache, name = self._cache, resource.metadata.group
        if (group := cache.groups.get(name)) is None:
            return GroupState()
        nodes, assignment = tuple(node.name for node in group.spec.nodes), group.status.assignment
        return GroupState(
            nodes,
            frozenset(n for n in nodes if n not in cache.nodes or cache.nodes[n].status.state == NodeState.LOST.value),
            assignment.node,
            "" if assignment.revoked else assignment.previous_node,
            group.status.loss_accepted_epoch,
            is_in_maintenance=is_in_maintenance(cache, name, self._node),
            is_requested=bool(assignment.operation) and assignment.node != self._node,
            may_move_here=may_move_to(self._node, group, cache.nodes, cache.groups),
            destination=group.status.destination,
            destination_until=group.status.destination_until,
            unready_nodes=find_unready_nodes(cache.nodes),
        )

    def _report_status(self, ref: Ref, state: str, message: str) -> None:
        is_held = state == "Broken" and ref in self._instances and self._instances[ref].is_held_for_quarantine
        status = pb.CopyStatus(state=state, held_for_quarantine=is_held)
        set_reported_prose(status, message=message)
        self._reporter.set_replica_status(ref, status)
