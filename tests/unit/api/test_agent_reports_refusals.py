"""Test that a group that every node has refused goes to the first node that is repaired, without the backoff."""

import pytest

from hasys.api.client.caller_certificate_identity import NODE, Caller
from hasys.api.schema.kinds import Ref, copy_object
from hasys.api.schema.protobuf_time_conversion import event_time
from hasys.api.server.agent_reports import plan_report_mutations
from hasys.conversion.placement_input import group_of
from hasys.conversion.records import write_record
from hasys.placement.decide import evaluate_placement
from hasys.resources.systemd_unit.upgrades.scope import has_failed_elsewhere
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.placement.builders import with_changes
from tests.support.placement.views import NOW, make_node, make_view
from tests.support.store.builders import GROUP, CommandLog, delay, group

NODES = ("n1", "n2", "n3")


class Cluster:
    """The store and the controller, after the group has failed on n1, n2 and n3 at the epochs 1, 2 and 3."""

    def __init__(self, *, refused: bool = True) -> None:
        self.log = CommandLog()
        self.log.must_put(group("web", *NODES), delay("app"))
        assert self.log.assign(node="n1", epoch=1).done
        for node in NODES:
            assert self.decide() == node
            self.report_state("Failed", refused=refused)
        assert (self.decide(), self.status.phase, sorted(self.status.failures)) == ("n3", "Failed", [*NODES])

    @property
    def status(self) -> pb.GroupStatus:
        return self.log.stored(GROUP).group.status

    def report(self, node: str, **items: object) -> None:
        request = api_pb2.ReportRequest(node=node, **items)  # type: ignore[arg-type]
        refused, mutations = plan_report_mutations(request, Caller(NODE, node), self.log.machine)
        assert not refused
        assert not mutations or self.log.apply(*mutations).done

    def report_state(self, state: str, *, refused: bool = False) -> None:
        """Report the state of the resource on the assigned node, and run the controller."""
        node, epoch = self.status.assignment.node, self.status.assignment.epoch
        status = pb.ResourceStatus(node=node, epoch=epoch, state=state, refused=refused or None)
        self.report(node, statuses=[api_pb2.StatusReport(key=Ref("Delay", "web", "app").key(), status=status)])
        self.decide()

    def decide(self, **changes: object) -> str:
        """Run the controller, for which no time passes, and return the assigned node."""
        stored = copy_object(self.log.stored(GROUP))
        model = group_of(stored.group, self.log.machine.members_of("web"))
        holders = frozenset({model.assignment.node})
        model = with_changes(model, may_hold=holders, phase_since=NOW, epoch_since=NOW, **changes)
        view = make_view(*map(make_node, NODES), groups={"web": model})
        write_record(evaluate_placement(view).groups["web"].record, stored, event_time())
        assert self.log.apply(Mutation(put_status=stored)).done
        return self.status.assignment.node


@pytest.mark.parametrize(("node", "epoch"), [("n1", 1), ("n2", 2)])
def test_group_goes_to_the_repaired_node_at_once(node: str, epoch: int) -> None:
    cluster = Cluster()
    cluster.report(node, ended_refusals={"web": epoch})
    assert (cluster.decide(), cluster.status.assignment.epoch, cluster.status.assignment.revoked) == (node, 4, False)
    assert cluster.status.failures.keys() == set(NODES) - {node}


@pytest.mark.parametrize("changes", [{"manual": True}, {"paused": True}, {"unmet_preconditions": {"n1": "no"}}])
def test_repair_overrides_no_rule_of_placement(changes: dict[str, object]) -> None:
    cluster = Cluster()
    cluster.report("n1", ended_refusals={"web": 1})
    assert cluster.decide(**changes) == "n3"


@pytest.mark.parametrize(
    ("refused", "node", "name", "epoch"),
    [(True, "n2", "web", 1), (True, "n3", "web", 3), (True, "n4", "web", 0), (True, "n1", "gone", 1),
     (False, "n1", "web", 1)],
    ids=["another epoch", "the holder", "no failure", "deleted group", "a start that has failed"],
)  # fmt: skip
def test_other_failures_stay(refused: bool, node: str, name: str, epoch: int) -> None:
    cluster = Cluster(refused=refused)
    revision = cluster.log.machine.revision
    cluster.report(node, ended_refusals={name: epoch})
    assert (cluster.log.machine.revision, cluster.decide()) == (revision, "n3")


@pytest.mark.parametrize("was_refused", [True, False])
def test_refusal_does_not_hide_an_earlier_failure(was_refused: bool) -> None:
    """A node refuses once its failed release is taken back. Another node must still not install that release."""
    cluster = Cluster(refused=was_refused)
    cluster.report_state("Starting")
    cluster.report_state("Failed", refused=True)
    assert (cluster.status.failures["n3"].count, cluster.status.failures["n3"].refused) == (2, was_refused)


@pytest.mark.parametrize("states", [["Starting", "Failed"], ["Failed"]])
def test_failure_after_a_repair_in_place_replaces_the_refusal(states: list[str]) -> None:
    """The leader may never see the start, for example while another unit has yet to notice the repair."""
    cluster = Cluster()
    for state in (*states, "Failed"):
        cluster.report_state(state)
    assert cluster.status.failures["n3"].count == 2
    assert has_failed_elsewhere(cluster.log.stored(GROUP).group, "n1")
