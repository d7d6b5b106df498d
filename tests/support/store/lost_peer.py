"""The records of a group with a database and directories that ran on a node which is now lost."""

from dataclasses import replace

from hasys.conversion.records import write_record
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.in_sync_set import CopySet
from hasys.model.placement_records import Assignment, GroupRecord
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.store import builders

# The survivor is n1, and n2 is lost.
ON_N2 = GroupRecord(
    Assignment("n2", 4),
    copies={"db": ReplicaRecord("7", "n2", 4, "n1", line=3, number=3, generation=9, owner="n2")},
    directories=CopySet({"n1": "a", "n2": "b"}, "n2", 4, begun=5, generation=6, line="x", kept=True),
)
ONLY_ON_N2 = replace(
    ON_N2,
    copies={"db": replace(ON_N2.copies["db"], partner="")},
    directories=replace(ON_N2.directories, members={"n2": "b"}),
)
STOPPED = Assignment(epoch=5, last_node="n2", stopped=True)


def build_machine(record: GroupRecord, first_copy: str = "") -> ClusterStateMachine:
    group, database = builders.group(), pb.Object()
    write_record(record, group, pb.Event().time)
    database.postgresql.metadata.MergeFrom(pb.Metadata(name="db", group="web", uid="u"))
    database.postgresql.spec.first_copy = first_copy
    database.postgresql.status.copies["n2"].state = "Primary"
    machine = ClusterStateMachine()
    machine.restore(20, store_pb2.Snapshot(index=20, objects=[group, database]).SerializeToString())
    return machine
