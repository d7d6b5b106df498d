"""Test how the leader stores that the Standbys of a promotable resource are no longer current."""

from hasys.api.schema.kinds import Ref, copy_object
from hasys.api.schema.promotion import record_of
from hasys.placement.decision import Change, StandbyDrop
from hasys.store.leader.decision_writer import build_command
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.store.builders import CommandLog, group

REF = Ref("OcfResource", "web", "db")
DROP = Change("Group", "web", (StandbyDrop("web", "db", frozenset({"n2"})),))


def test_drop_outdates_the_standby_and_the_changes_that_agents_have_prepared() -> None:
    log, resource = CommandLog(), pb.Object(ocf_resource={"metadata": {"name": "db", "group": "web"}})
    log.must_put(group(), resource)
    resource, current = copy_object(log.stored(REF)), {"data": pb.PromotableInstance.Current}
    serving = pb.Promotion(revision=4, primary="n1", promoted=True, instances={"n1": current, "n2": current})
    resource.ocf_resource.status.promotion.CopyFrom(serving)
    seen = log.machine.revision
    assert log.apply(Mutation(put_status=resource)).done
    assert build_command(DROP, log.machine, revision=seen) is None

    assert log.apply(*build_command(DROP, log.machine).mutations).done
    stored = log.stored(REF).ocf_resource.status.promotion
    assert (record_of(stored).current, stored.revision) == ({"n1"}, 5)
