"""A stored cluster with n1 and n2 at the first site and dr1 and dr2 at busan, and the leader's view of it."""

from __future__ import annotations

from dataclasses import replace

from hasys.api.schema.convert import now
from hasys.api.schema.kinds import Ref, copy
from hasys.model.copies import Copies
from hasys.model.copyset import CopySet, Notes
from hasys.model.records import Assignment, GroupRecord, Phase
from hasys.model.timing import PROFILES
from hasys.model.view import Operation, View
from hasys.store.histories import next_state
from hasys.store.machine import Machine
from hasys.store.records import group_record, notes_to, to_object
from hasys.store.values import group_of
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.unit.placement.build import node
from tests.unit.store.build import Log

NOW = 1000.0
SITES = {"n1": "", "n2": "", "dr1": "busan", "dr2": "busan"}
GROUP = Ref("Group", "", "db")


class TwoSites(Log):
    """The group ``db`` runs on ``active``; its nodes are given in the order of their priority."""

    def __init__(self, *nodes: str, active: str = "n1", home: str = "") -> None:
        super().__init__()
        self.lost: set[str] = set()
        cluster = pb.Cluster(metadata=pb.Metadata(name="demo"), status=pb.ClusterStatus(home=home))
        group = pb.Group(metadata=pb.Metadata(name="db"))
        for rank, name in enumerate(nodes):
            group.spec.nodes.add(name=name, priority=100 - rank)
        members = [pb.Node(metadata=pb.Metadata(name=name), spec=pb.NodeSpec(site=at)) for name, at in SITES.items()]
        self.must(pb.Object(cluster=cluster), pb.Object(group=group), *(pb.Object(node=one) for one in members))
        self.change(assignment=Assignment(active, 3), phase=Phase.RUNNING)

    @property
    def record(self) -> GroupRecord:
        return group_record(self.stored(GROUP).group.status)

    def write(self, record: GroupRecord) -> None:
        obj = copy(self.stored(GROUP))
        to_object(record, obj, now())
        assert self.apply(Mutation(put_status=obj)).done

    def change(self, **fields: object) -> None:
        self.write(replace(self.record, **fields))  # type: ignore[arg-type]

    def postgresql(self, partner: str, **states: str) -> None:
        """Give the group a database whose primary is on the active node."""
        obj = pb.Object(postgresql=pb.PostgreSQL(metadata=pb.Metadata(name="pg", group="db")))
        self.must(obj)
        for name, state in states.items():
            obj.postgresql.status.copies[name].state = state
        assert self.apply(Mutation(put_status=obj)).done
        self.change(copies={"pg": Copies("77", self.record.assignment.node, 3, partner, line=5, number=5)})

    def directory(self, *members: str, **lag: int) -> None:
        """Give the group a directory that ``members`` have in sync; ``lag``: of remote replicas, in seconds."""
        writer = self.record.assignment.node
        record = CopySet(dict.fromkeys(members, "b.1"), writer, 3, begun=4, generation=4, line="a")
        obj = pb.Object(replicated_directory=pb.ReplicatedDirectory(metadata=pb.Metadata(name="files", group="db")))
        self.must(obj)
        reports = obj.replicated_directory.status.copies
        for name in (*members, *lag):
            replica = pb.DirectoryCopy(life="b.1", notes=notes_to(Notes(copies=record)))
            reports[name].CopyFrom(pb.CopyStatus(state="Writing" if name == writer else "Receiving", directory=replica))
        reports[writer].since.seconds = int(NOW)
        for name, seconds in lag.items():
            reports[writer].directory.others[name].far = True
            reports[writer].directory.others[name].until.seconds = int(NOW) - seconds
        assert self.apply(Mutation(put_status=obj)).done
        self.change(directories=record)

    def stop(self, *, for_the_move: bool = True) -> None:
        stopped = Assignment(epoch=4, stopped=True, last_node=self.record.assignment.node)
        self.change(assignment=stopped, phase=Phase.STOPPED, starts_at=int(NOW) + 150 if for_the_move else 0)

    def take_over(self, local: str, *, planned: bool, without: tuple[str, ...] = ()) -> None:
        """Go on with the next cluster generation, which begins on ``local``."""
        state = next_state(self.machine, local, SITES[local], without, planned=planned)
        self.machine, self.index = Machine(), state.index
        self.machine.restore(state.index, state.SerializeToString())

    def view(self, *operations: Operation, at: float = NOW) -> View:
        nodes = {name: node(name, 0.0 if name in self.lost else at, site=site) for name, site in SITES.items()}
        group = group_of(self.stored(GROUP).group, self.machine.members_of("db"))
        view = View(PROFILES["default"], 0.0, 0.0, at, wall=at, nodes=nodes, groups={"db": group})
        return replace(view, operations=operations, home=self.machine.home)
