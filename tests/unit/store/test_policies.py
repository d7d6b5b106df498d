"""Test how the stored failover policies of a group are presented to placement."""

import pytest

from hasys.api.schema.kinds import Ref
from hasys.conversion.placement_input import group_of, observation_of
from hasys.lease.leader_view_of_guards import NodeFacts
from hasys.lease.wire import GuardHealth
from hasys.model.cluster_view import FailoverLimit
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english
from tests.support.store.builders import group


def test_settings_omitted_by_older_client_get_defaults() -> None:
    web = group("web").group
    assert (group_of(web, {}).limit, group_of(web, {}).failback) == (None, None)
    web.spec.failover.limit.SetInParent()
    web.spec.failover.failback.SetInParent()
    info = group_of(web, {})
    assert (info.limit, info.failback) == (FailoverLimit(3, 600.0, 3600.0), 600.0)


def test_disk_failure_is_visible_to_placement() -> None:
    facts = NodeFacts(0.0, health=GuardHealth(disk_failed=True, message="disk: No space left on device"))
    assert observation_of(facts).disk_failed


RESULT_BY_REASON = {
    english("placement.precondition_unchecked"): None,
    "": mpb.MonitorResult(state="Ok", observed_generation=1),
    "less than 95": mpb.MonitorResult(state="Failed", message="less than 95", observed_generation=1),
    "Restarting": mpb.MonitorResult(state="Restarting", observed_generation=1),
}


@proves("A15")
@pytest.mark.parametrize("reason", RESULT_BY_REASON)
def test_a15_precondition_holds_only_while_its_monitor_is_ok(reason: str) -> None:
    web, monitor = group("web").group, pb.Object()
    del web.spec.nodes[:]
    web.spec.nodes.add(name="n2")
    web.spec.failover.gates.append("replica")
    monitor.monitor.metadata.name, monitor.monitor.metadata.group, monitor.monitor.metadata.generation = (
        "replica",
        "web",
        1,
    )
    if (result := RESULT_BY_REASON[reason]) is not None:
        monitor.monitor.status.nodes["n2"].CopyFrom(result)
    members = {Ref("Monitor", "web", "replica"): monitor}
    unmet = english("placement.precondition_unmet", monitor="replica", reason=reason)
    assert group_of(web, members).unmet_preconditions == ({"n2": unmet} if reason else {})
    assert group_of(web, {}).unmet_preconditions == {
        "n2": english(
            "placement.precondition_unmet", monitor="replica", reason=english("placement.precondition_no_monitor")
        )
    }


def test_a15_precondition_ignores_result_from_older_monitor_generation() -> None:
    web, monitor = group("web").group, pb.Object()
    web.spec.failover.gates.append("replica")
    monitor.monitor.metadata.generation = 2
    for node in web.spec.nodes:
        monitor.monitor.status.nodes[node.name].CopyFrom(mpb.MonitorResult(state="Ok", observed_generation=1))
    closed = group_of(web, {Ref("Monitor", "web", "replica"): monitor}).unmet_preconditions
    assert closed == {
        node.name: english(
            "placement.precondition_unmet", monitor="replica", reason=english("placement.precondition_unchecked")
        )
        for node in web.spec.nodes
    }
