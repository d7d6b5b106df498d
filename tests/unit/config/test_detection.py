"""Test failure detection that is set as a heartbeat interval and a number of misses."""

import itertools
from dataclasses import replace

import pytest

from hasys.api.schema.cluster_timing import complete_timing
from hasys.api.schema.errors import Invalid
from hasys.api.schema.protobuf_time_conversion import detection_to_proto, duration, timing_of
from hasys.cli.output.cluster_status_tables import format_detection
from hasys.config import POLICIES
from hasys.lease.holder import LeaseHolder
from hasys.model.detection import Detection, detection_seconds
from hasys.model.timing import PROFILES, InvalidTiming
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english, has_message

pytestmark = proves("A17")


def cluster_with(detection: Detection | None, profile: str = "default", **timing: float) -> pb.Cluster:
    spec = pb.ClusterSpec(profile=profile, detection=detection_to_proto(detection))
    for name, value in timing.items():
        getattr(spec.timing, name).CopyFrom(duration(value))
    return pb.Cluster(metadata=pb.Metadata(name="c"), spec=spec)


def applied(cluster: pb.Cluster, stored: pb.Cluster | None = None, policy: str = "") -> pb.Cluster:
    complete_timing(cluster, stored, policy)
    return cluster


def copy_of(cluster: pb.Cluster) -> pb.Cluster:
    return pb.Cluster.FromString(cluster.SerializeToString())


@pytest.mark.parametrize("policy", ["", *POLICIES])
@pytest.mark.parametrize("profile", PROFILES)
def test_every_allowed_setting_gives_consistent_timing_with_exactly_its_detection_time(
    profile: str, policy: str
) -> None:
    minimum = detection_seconds(PROFILES[profile], policy)
    grid = itertools.product((0.05, 0.1, 0.215, 0.333, 0.5, 1, 2, 5, 60), (2, 3, 4, 5, 9, 11, 30, 100, 2400))
    for detection in (Detection(minimum / 2, 2), *itertools.starmap(Detection, grid)):
        if minimum <= detection.seconds <= 120:
            timing = detection.derive_timing(PROFILES[profile], policy)
            assert detection.matches(detection_seconds(timing, policy))
            assert timing.heartbeat < timing.keepalive <= detection.interval
            assert (
                PROFILES[profile].election_min * 0.95
                < timing.election_min
                < timing.election_max
                <= PROFILES["wan"].election_max
            )


@pytest.mark.parametrize("policy", ["arbiter", "alone-allowed"])
def test_detection_time_of_two_nodes_is_the_wait_of_their_guards(policy: str) -> None:
    timing = Detection(2, 10).derive_timing(PROFILES["default"], policy)
    holder = LeaseHolder("c", "n1", ["n1", "n2"], timing, "boot", lambda: 1, policy=policy)
    assert holder.isolation_timeout == 20


@pytest.mark.parametrize(
    ("detection", "policy", "code", "arguments"),
    [
        (Detection(0.01, 300), "", "detection.interval_too_short", {"interval": "10ms"}),
        (Detection(5, 1), "", "detection.too_few_misses", {"misses": 1}),
        (Detection(60, 3), "", "detection.too_long", {"detection": "1m x 3"}),
        (Detection(0.2, 3), "", "detection.too_short", {"minimum": "900ms"}),
        (Detection(1, 3), "arbiter", "detection.too_short", {"minimum": "5.5s"}),
        (Detection(1, 3), "arbiter", "detection.fast_profile_hint", {"minimum": "2.5s"}),
    ],
)
def test_values_that_cannot_work_are_refused(
    detection: Detection, policy: str, code: str, arguments: dict[str, object]
) -> None:
    with pytest.raises(InvalidTiming) as refused:
        detection.derive_timing(PROFILES["default"], policy)
    assert has_message(str(refused.value), code, **arguments)


@pytest.mark.parametrize(("profile", "hints"), [("default", ["fast"]), ("fast", ["fastest"]), ("fastest", [])])
def test_too_short_detection_suggests_the_next_faster_profile(profile: str, hints: list[str]) -> None:
    with pytest.raises(InvalidTiming) as refused:
        Detection(0.05, 2).derive_timing(PROFILES[profile])
    message = str(refused.value)
    assert [name for name in ("fast", "fastest") if has_message(message, f"detection.{name}_profile_hint")] == hints


def test_member_that_does_not_know_the_field_reads_the_same_timing() -> None:
    stored = applied(cluster_with(Detection(1, 3), agent_grace=30))
    stored.spec.ClearField("detection")
    assert timing_of(stored.spec) == replace(Detection(1, 3).derive_timing(PROFILES["default"]), agent_grace=30)


def test_editing_a_stored_cluster_changes_keeps_or_removes_detection() -> None:
    stored = applied(cluster_with(Detection(1, 3), agent_grace=30))
    assert applied(copy_of(stored), stored) == stored
    edited = copy_of(stored)
    edited.spec.detection.misses = 5
    timing = timing_of(applied(edited, stored).spec)
    assert (round(timing.suspicion_timeout, 3), timing.agent_grace) == (5, 30)
    removed = copy_of(stored)
    removed.spec.ClearField("detection")
    assert timing_of(applied(removed, stored).spec) == replace(PROFILES["default"], agent_grace=30)


def test_timing_value_that_contradicts_detection_is_refused() -> None:
    with pytest.raises(Invalid) as refused:
        applied(cluster_with(Detection(1, 3), ttl=9))
    (fault,) = refused.value.faults
    assert fault.field == "spec.timing.ttl"
    assert has_message(fault.message, "detection.contradicts_timing")


def test_status_shows_the_time_in_effect_if_it_is_not_the_configured_one() -> None:
    view = api.ClusterView(detection_time=duration(3))
    assert format_detection(view) == ""
    view.detection.CopyFrom(pb.Detection(interval=duration(1), misses=3))
    assert format_detection(view) == english("status_view.detection", duration="3s", detection="1s x 3")
    view.detection.misses = 6
    assert format_detection(view) == english("status_view.detection_differs", duration="3s", detection="1s x 6")
