"""Provide a stored two-site cluster and the leader's view of it.

n1 and n2 are at the first site; dr1 and dr2 are at the site busan.
"""

from dataclasses import replace

from hasys.api.schema.kinds import Ref, copy_object
from hasys.api.schema.protobuf_time_conversion import now
from hasys.conversion.placement_input import group_of
from hasys.conversion.records import group_record, replica_metadata_message, write_record
from hasys.model.cluster_view import ClusterView, Operation
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from hasys.model.placement_records import Assignment, GroupRecord, Phase
from hasys.model.timing import PROFILES
from hasys.store.sites.generations import build_next_generation_state
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation, Snapshot
from tests.support.placement.builders import make_node
from tests.support.store.builders import CommandLog

NOW = 1000.0
SITES = {"n1": "", "n2": "", "dr1": "busan", "dr2": "busan"}
GROUP = Ref("Group", "", "db")


class TwoSites(CommandLog):
    """A store whose group ``db`` runs on ``active``. The group's nodes are given in order of priority."""

    def __init__(self, *nodes: str, active: str = "n1", primary_site: str = "") -> None:
        super().__init__()
        self.lost: set[str] = set()
        cluster = pb.Cluster(metadata=pb.Metadata(name="demo"), status=pb.ClusterStatus(home=primary_site))
        group = pb.Group(metadata=pb.Metadata(name="db"))
        for rank, name in enumerate(nodes):
            group.spec.nodes.add(name=name, priority=100 - rank)
        members = [
            pb.Node(metadata=pb.Metadata(name=name), spec=pb.NodeSpec(site=site)) for name, site in SITES.items()
        ]
        self.must_put(
            pb.Object(cluster=cluster), pb.Object(group=group), *(pb.Object(node=member) for member in members)
        )
        self.change(assignment=Assignment(active, 3), phase=Phase.RUNNING)

    @property
    def record(self) -> GroupRecord:
        return group_record(self.stored(GROUP).group.status)

    def write(self, record: GroupRecord) -> None:
        obj = copy_object(self.stored(GROUP))
        write_record(record, obj, now())
        assert self.apply(Mutation(put_status=obj)).done

    def change(self, **fields: object) -> None:
        self.write(replace(self.record, **fields))  # type: ignore[arg-type]

    def add_database(self, sync_standby: str, **states: str) -> None:
        """Give the group a database whose primary is on the active node."""
        obj = pb.Object(postgresql=pb.PostgreSQL(metadata=pb.Metadata(name="pg", group="db")))
        self.must_put(obj)
        for name, state in states.items():
            obj.postgresql.status.copies[name].state = state
        assert self.apply(Mutation(put_status=obj)).done
        self.change(copies={"pg": ReplicaRecord("77", self.record.assignment.node, 3, sync_standby, line=5, number=5)})

    def add_directory(self, *members: str, **lag: int) -> None:
        """Give the group a directory that is in sync on ``members``.

        ``lag`` is each remote replica's lag in seconds.
        """
        primary = self.record.assignment.node
        record = CopySet(dict.fromkeys(members, "b.1"), primary, 3, begun=4, generation=4, line="a")
        obj = pb.Object(replicated_directory=pb.ReplicatedDirectory(metadata=pb.Metadata(name="files", group="db")))
        self.must_put(obj)
        reports = obj.replicated_directory.status.copies
        for name in (*members, *lag):
            replica = pb.DirectoryCopy(life="b.1", notes=replica_metadata_message(ReplicaMetadata(copies=record)))
            reports[name].CopyFrom(
                pb.CopyStatus(state="Writing" if name == primary else "Receiving", directory=replica)
            )
        reports[primary].since.seconds = int(NOW)
        for name, seconds in lag.items():
            reports[primary].directory.others[name].far = True
            reports[primary].directory.others[name].until.seconds = int(NOW) - seconds
        assert self.apply(Mutation(put_status=obj)).done
        self.change(directories=record)

    def stop(self, *, for_move: bool = True) -> None:
        stopped = Assignment(epoch=4, stopped=True, last_node=self.record.assignment.node)
        self.change(assignment=stopped, phase=Phase.STOPPED, starts_at=int(NOW) + 150 if for_move else 0)

    def take_over(self, local: str, *, planned: bool, without: tuple[str, ...] = ()) -> None:
        """Continue with the next cluster generation, which starts on ``local``."""
        self.load(build_next_generation_state(self.machine, local, SITES[local], without, planned=planned))

    def load(self, state: Snapshot) -> None:
        self.machine, self.index = ClusterStateMachine(), state.index
        self.machine.restore(state.index, state.SerializeToString())

    def view(self, *operations: Operation, at: float = NOW) -> ClusterView:
        nodes = {name: make_node(name, 0.0 if name in self.lost else at, site=site) for name, site in SITES.items()}
        group = group_of(self.stored(GROUP).group, self.machine.members_of("db"))
        view = ClusterView(PROFILES["default"], 0.0, 0.0, at, wall_time=at, nodes=nodes, groups={"db": group})
        return replace(view, operations=operations, primary_site=self.machine.primary_site)
