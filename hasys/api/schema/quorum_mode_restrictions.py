"""Restrictions that follow from how a cluster forms its quorum: two nodes without a witness, or an etcd."""

from collections.abc import Iterable, Iterator

from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import RESOURCES, ref_of
from hasys.api.schema.protobuf_time_conversion import requested_timing
from hasys.api.schema.resource_claims import StateReader
from hasys.model.coded_messages import msg
from hasys.model.gateway_limits import MAX_GROUPS
from hasys.v1 import objects_pb2 as pb

ETCD_ELECTION_SECONDS = 2.0
"""The time that etcd with its default settings may need to elect a leader. It accepts no writes in the meantime."""
_SAFE = "safe"
_GATEWAY = "gateway"
_ARBITER = "arbiter"
_ALONE_ALLOWED = "alone-allowed"
"""The two-node policy under which both nodes may serve at once."""
_DISK_NEEDS_ARBITER = msg(
    "validation.disk_with_gateway",
    "policy gateway supports no shared disks or DRBD volumes, because hasys could not quarantine their data after a "
    "split brain: use a ReplicatedDirectory, policy arbiter or a witness",
)
_DATABASE_NEEDS_WITNESS = msg(
    "validation.database_needs_witness",
    "two members cannot record which replica is current while one is unreachable: add a witness, or run 'hasys "
    "cluster policy set safe'",
)
_PROMOTABLE_NEEDS_WITNESS = msg(
    "validation.promotable_needs_witness",
    "two members cannot record which instance is current while one is unreachable: add a witness",
)
_ONLY_SYNCHRONOUS = msg(
    "validation.two_nodes_only_synchronous",
    "two nodes without a witness support only Synchronous, because the other modes need a majority to fail over",
)
_BOTH_MAY_WRITE_REQUIRED = msg(
    "validation.both_may_write_required",
    "with policy alone-allowed, both nodes write while the link between them is down, and the files of one "
    "are quarantined later: set bothMayWrite: true, or add a witness",
)
_APART_NEEDS_LEADER = msg(
    "validation.apart_with_takeover",
    "under this two-node policy the survivor takes over without a leader, so nothing could stop the other group "
    "first: use preferApartFrom, or add a witness",
)
_REPLICA_NEEDS_PROMOTION = msg(
    "validation.replica_command_with_safe",
    "the two-node policy safe promotes no Standby automatically, so an Active that restarts empty could erase the "
    "replica that standby starts: add a witness or choose another policy (see 'hasys help two-servers'); remove "
    "standbyNeedsActive only if standby starts no replication",
)


def check_two_node_replication(objects: Iterable[pb.Object], view: StateReader, policy: str) -> Iterator[Fault]:
    """Yield faults for replicated data in a two-node cluster, where no third voter can decide which replica counts.

    Groups that must be apart are refused too if the policy has takeovers.
    """
    objects = list(objects)
    if policy == _GATEWAY:
        yield from _check_group_count(objects, view)
    if not policy and not _has_two_voters(view):  # A policy also applies while a third voter is joining or leaving.
        return
    for obj in objects:
        lacks_consent = obj.HasField("replicated_directory") and not obj.replicated_directory.spec.both_may_write
        if obj.HasField("postgresql"):
            if obstacle := _find_database_obstacle(policy):
                yield Fault(ref_of(obj), "kind", obstacle)
            elif obj.postgresql.spec.replication != pb.PostgreSQLSpec.Synchronous:
                yield Fault(ref_of(obj), "spec.replication", _ONLY_SYNCHRONOUS)
        elif obj.ocf_resource.spec.promotable:
            yield Fault(ref_of(obj), "spec.promotable", _PROMOTABLE_NEEDS_WITNESS)
        elif policy == _ALONE_ALLOWED and lacks_consent:
            yield Fault(ref_of(obj), "spec.bothMayWrite", _BOTH_MAY_WRITE_REQUIRED)
        elif policy not in ("", _SAFE) and obj.group.spec.placement.apart_from:
            yield Fault(ref_of(obj), "spec.placement.apartFrom", _APART_NEEDS_LEADER)
        elif policy == _GATEWAY and obj.WhichOneof("kind") in ("shared_disk", "replicated_volume"):
            yield Fault(ref_of(obj), "kind", _DISK_NEEDS_ARBITER)
        elif _is_shared_disk(obj) and view.get(ref_of(obj)) is None:
            yield from check_shared_disks([obj], policy)
        elif policy == _ARBITER and _needs_leader_to_move(obj) and view.get(ref_of(obj)) is None:
            yield from check_volume_networks([obj], view)
        elif policy == _SAFE and _may_start_replica(obj) and not _may_start_replica(view.get(ref_of(obj))):
            # A stored one must not block its own correction, an undo, or the removal of a failed third voter.
            yield from check_replica_commands([obj])


def check_shared_disks(objects: Iterable[pb.Object], policy: str) -> Iterator[Fault]:
    """Yield a fault for each shared disk that both nodes could mount under this policy."""
    if policy == _ALONE_ALLOWED:
        message = msg(
            "validation.disk_with_alone_allowed",
            "with policy alone-allowed, both nodes would mount a shared disk while the link between them is down, "
            "which destroys its file system: use policy arbiter or safe, or add a witness",
        )
        yield from (Fault(ref_of(obj), "kind", message) for obj in filter(_is_shared_disk, objects))


def check_volume_networks(objects: Iterable[pb.Object], view: StateReader) -> Iterator[Fault]:
    """Yield a fault for each DRBD volume that one unplugged cable could leave down under the policy arbiter.

    The Active may keep its lock, and only a leader can move the volume.
    """
    if any(len(obj.node.spec.addresses) == 1 for obj in view.list("Node") if obj.node.spec.role != pb.NodeSpec.Witness):
        message = msg(
            "validation.volume_needs_two_networks",
            "with policy arbiter and a single network, an Active whose cable fails could not pass a DRBD volume on: "
            "use a ReplicatedDirectory, a witness, or a cluster whose nodes have addresses in two networks",
        )
        yield from (Fault(ref_of(obj), "kind", message) for obj in filter(_needs_leader_to_move, objects))


def _is_shared_disk(obj: pb.Object) -> bool:
    kind = RESOURCES.get(ref_of(obj).kind)
    return kind is not None and kind.shared_device is not None


def _needs_leader_to_move(obj: pb.Object) -> bool:
    kind = RESOURCES.get(ref_of(obj).kind)
    return kind is not None and kind.handover_needs_leader


def check_replica_commands(objects: Iterable[pb.Object]) -> Iterator[Fault]:
    """Yield a fault for each Command whose service could lose its data under the policy safe."""
    for obj in filter(_may_start_replica, objects):
        yield Fault(ref_of(obj), "spec.standbyNeedsActive", _REPLICA_NEEDS_PROMOTION)


def _may_start_replica(obj: pb.Object | None) -> bool:
    if obj is None or obj.command.metadata.HasField("deleting"):
        return False
    # The import writes "true" if keepalived has no script for BACKUP.
    return obj.command.spec.standby_needs_active and list(obj.command.spec.standby.command) != ["true"]


def _check_group_count(objects: list[pb.Object], view: StateReader) -> Iterator[Fault]:
    """Yield a fault if the groups would not fit into a heartbeat of the gateway policy. A farm has two instances."""
    applied = [obj for obj in objects if obj.HasField("group")]
    groups = {obj.group.metadata.name: obj.group for obj in (*view.list("Group"), *applied)} if applied else {}
    if sum(1 + (group.spec.mode == pb.GroupSpec.Farm) for group in groups.values()) > MAX_GROUPS:
        message = msg(
            "validation.too_many_groups_for_gateway",
            "policy gateway supports at most {count} groups, of which a farm counts as two; combine groups, or add a "
            "witness",
            count=MAX_GROUPS,
        )
        yield Fault(ref_of(applied[-1]), "kind", message)


def _find_database_obstacle(policy: str) -> str:
    """Return why a cluster with two voters and this two-node policy cannot have a PostgreSQL, or ""."""
    if not policy:  # A cluster that was created with more voters has no ownership tokens.
        return _DATABASE_NEEDS_WITNESS
    if policy == _ALONE_ALLOWED:
        return msg(
            "validation.database_with_alone_allowed",
            "with policy alone-allowed, both nodes would run a primary while the link between them is down: add a "
            "witness, or use policy safe, gateway or arbiter",
        )
    return ""


def _has_two_voters(view: StateReader) -> bool:
    return sum(obj.node.spec.role != pb.NodeSpec.Observer for obj in view.list("Node")) == 2


def check_ttl_for_etcd(objects: Iterable[pb.Object]) -> Iterator[Fault]:
    """Yield a fault if the TTL is too short for etcd. The objects must be individually valid.

    With such a TTL, every group would stop during an etcd election, and no change could be committed.
    """
    for obj in objects:
        if obj.HasField("cluster") and requested_timing(obj.cluster.spec).ttl <= ETCD_ELECTION_SECONDS:
            message = msg(
                "validation.ttl_too_short_for_etcd",
                "an etcd election takes longer than this lease: use profile wan, or a ttl above {seconds:g}s",
                seconds=ETCD_ELECTION_SECONDS,
            )
            yield Fault(ref_of(obj), "spec.timing.ttl", message)
