"""Give the group of a :class:`TwoSites` store each kind of replicated data, as its nodes would record it."""

from collections.abc import Callable

from hasys.api.schema.kinds import Ref
from hasys.model.database_replica_record import ReplicaRecord
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.store.two_sites import TwoSites

AddData = Callable[[TwoSites, str, bool], None]
"""Add data whose primary is on the Active. The other arguments are a Standby and whether its replica is current."""


def store_resource(sites: TwoSites, obj: pb.Object) -> None:
    sites.must_put(obj)
    assert sites.apply(Mutation(put_status=obj)).done


def add_database(sites: TwoSites, standby: str, is_current: bool) -> None:
    states = {sites.record.assignment.node: "Primary", standby: "InStep" if is_current else "Copying"}
    sites.add_database(standby if is_current else "", **states)


def add_directory(sites: TwoSites, standby: str, is_current: bool) -> None:
    sites.add_directory(sites.record.assignment.node, *[standby] * is_current)


def add_unrecorded_volume(sites: TwoSites) -> None:
    """Add a volume without a replica record, as on more than two nodes."""
    status = {"node": sites.record.assignment.node, "epoch": 3, "state": "Running"}
    store_resource(sites, pb.Object(replicated_volume={"metadata": {"name": "disk", "group": "db"}, "status": status}))


def add_volume(sites: TwoSites, standby: str, is_current: bool) -> None:
    add_unrecorded_volume(sites)
    uid = sites.stored(Ref("ReplicatedVolume", "db", "disk")).replicated_volume.metadata.uid
    record = ReplicaRecord(uid, sites.record.assignment.node, 3, standby if is_current else "")
    sites.change(copies={**sites.record.copies, "disk": record})


def add_promotable(sites: TwoSites, standby: str, is_current: bool) -> None:
    primary = sites.record.assignment.node
    resource = pb.OcfResource(metadata={"name": "server", "group": "db"}, spec={"promotable": True})
    promotion = resource.status.promotion
    promotion.MergeFrom(pb.Promotion(term=2, primary=primary, epoch=3, promoted=True))
    for node in (primary, *[standby] * is_current):
        promotion.instances[node].MergeFrom(pb.PromotableInstance(data="Current", running=True, term=2))
    resource.status.copies[primary].state = "Primary"
    resource.status.copies[standby].state = "Following" if is_current else "Starting"
    store_resource(sites, pb.Object(ocf_resource=resource))


DATA_KINDS: dict[str, AddData] = {
    "PostgreSQL": add_database,
    "ReplicatedDirectory": add_directory,
    "ReplicatedVolume": add_volume,
    "OcfResource": add_promotable,
}
