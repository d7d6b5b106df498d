"""Test that applying a Cluster begins the change of the takeover time in the same log entry."""

from __future__ import annotations

from dataclasses import replace

import pytest

from hasys.api.schema.cluster_timing import complete_timing
from hasys.api.schema.errors import Invalid
from hasys.api.schema.protobuf_time_conversion import detection_to_proto, timing_of
from hasys.api.server.ttl_changes import add_ttl_change
from hasys.config.policy_mode import Mode
from hasys.lease.policy_change import MAJORITY_MODE, SAFE_MODE, PolicyRecord
from hasys.model.cluster_level import ONLINE_SETTINGS
from hasys.model.detection import Detection
from hasys.model.timing import PROFILES
from hasys.store.policy_record_conversion import policy_record_of
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.messages import has_message
from tests.support.store.builders import CommandLog
from tests.unit.api.test_policy_change_requests import ARBITER, N1, N2, log_with, planner


def apply(log: CommandLog, detection: Detection | None = None, profile: str = "default") -> PolicyRecord:
    stored = log.machine.cluster()
    record = policy_record_of(stored)
    assert stored is not None
    assert record is not None
    spec = pb.ClusterSpec(profile=profile, detection=detection_to_proto(detection))
    obj = pb.Object(cluster=pb.Cluster(metadata=pb.Metadata(name="c"), spec=spec))
    complete_timing(obj.cluster, stored, record.lasting_mode.policy)
    put = Mutation(put_spec=obj, expect_version=stored.metadata.resource_version)
    assert log.apply(*add_ttl_change([put], [obj], log.machine, record, PROFILES["default"])).done
    result = log.machine.cluster()
    assert result is not None
    assert timing_of(result.spec) == timing_of(obj.cluster.spec)
    return policy_record_of(result) or record


@pytest.mark.parametrize(("mode", "ttl"), [(ARBITER, 4), (Mode("alone-allowed"), 2)])
def test_detection_becomes_the_target_and_can_be_taken_back(mode: Mode, ttl: float) -> None:
    log = log_with(PolicyRecord(mode), ONLINE_SETTINGS)
    assert apply(log).target is None
    assert apply(log, Detection(2, 10)).target == replace(mode, ttl=ttl)
    assert apply(log).target == mode


@pytest.mark.parametrize("mode", [MAJORITY_MODE, SAFE_MODE, Mode("gateway"), replace(ARBITER, ttl=4)])
def test_no_steps_are_taken_if_none_are_needed(mode: Mode) -> None:
    assert apply(log_with(PolicyRecord(mode), ONLINE_SETTINGS), Detection(2, 10)) == PolicyRecord(mode)


def test_second_change_is_derived_for_the_target_while_the_cluster_passes_through_safe() -> None:
    record = PolicyRecord(SAFE_MODE, 2, target=replace(ARBITER, ttl=4), origin=ARBITER)
    assert apply(log_with(record, ONLINE_SETTINGS), Detection(3, 10)).target == replace(ARBITER, ttl=6)


@pytest.mark.parametrize(
    ("record", "level", "code"),
    [
        (PolicyRecord(ARBITER), ONLINE_SETTINGS - 1, "cluster_level.unsupported"),
        (PolicyRecord(ARBITER).aim_at(MAJORITY_MODE, "w"), ONLINE_SETTINGS, "detection.member_changing"),
    ],
)
def test_detection_that_cannot_take_effect_is_refused(record: PolicyRecord, level: int, code: str) -> None:
    log = log_with(record, level)
    with pytest.raises(Invalid) as refused:
        apply(log, Detection(2, 10))
    assert has_message(refused.value.faults[0].message, code)
    assert apply(log, profile="wan") == record


def test_manifest_from_before_the_upgrade_does_not_change_the_takeover_time() -> None:
    log = log_with(PolicyRecord(ARBITER), ONLINE_SETTINGS)
    log.must_put(pb.Object(cluster=pb.Cluster(metadata=pb.Metadata(name="c"), spec=pb.ClusterSpec(profile="wan"))))
    assert apply(log, profile="wan").target is None


def test_new_policy_gets_the_ttl_in_effect_whatever_the_request_says() -> None:
    log = log_with(PolicyRecord(SAFE_MODE), ONLINE_SETTINGS)
    apply(log, profile="wan")
    assert planner(log, N1, N2).set_policy(replace(ARBITER, ttl=0.01)).target == replace(ARBITER, ttl=5)
    log = log_with(PolicyRecord(replace(ARBITER, ttl=3)), ONLINE_SETTINGS)
    assert planner(log, N1, N2).set_policy(Mode("alone-allowed")).target == Mode("alone-allowed", ttl=3)
    assert planner(log, N1, N2).set_policy(SAFE_MODE).target == SAFE_MODE
