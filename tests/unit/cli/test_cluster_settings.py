"""Test which Cluster ``hasys config set cluster`` applies."""

import pytest

from hasys.api.schema.cluster_timing import complete_timing
from hasys.api.schema.protobuf_time_conversion import duration, timing_of
from hasys.cli.commands.config.cluster_settings import ClusterChange, plan_change
from hasys.model.detection import detection_seconds
from hasys.model.errors import Refused
from hasys.model.timing import PROFILES
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message, pattern

TWENTY_SECONDS = "detection.interval=2s detection.misses=10"


def after(*commands: str, policy: str = "", watchdog: str = "none") -> ClusterChange:
    cluster = pb.Cluster(metadata=pb.Metadata(name="c"), spec=pb.ClusterSpec(profile="default"))
    complete_timing(cluster, None, policy)
    for command in commands:
        time = duration(detection_seconds(timing_of(cluster.spec), policy))
        status = api.StatusResponse(cluster=api.ClusterView(policy=policy, detection_time=time))
        status.nodes.add(name="n1").guard.watchdog = watchdog
        plan = plan_change(cluster, status, {k: v or None for k, _, v in (w.partition("=") for w in command.split())})
        shown = timing_of(plan.cluster.spec)
        complete_timing(plan.cluster, cluster, policy)
        assert timing_of(plan.cluster.spec) == shown, "the server must store what the plan has shown"
        cluster = plan.cluster
    return plan


@pytest.mark.parametrize("policy", ["", "safe", "gateway", "arbiter", "alone-allowed"])
def test_detection_can_be_set_changed_and_unset(policy: str) -> None:
    plan = after(TWENTY_SECONDS, "detection.misses=15", policy=policy)
    assert [(c.key, c.old, c.new) for c in plan.changes] == [
        ("detection.misses", "10", "15"),
        ("detection.time", "20s", "30s"),
    ]
    assert plan.takes_steps == (policy in ("arbiter", "alone-allowed"))
    assert not after(TWENTY_SECONDS, TWENTY_SECONDS, policy=policy).changes
    assert timing_of(after(TWENTY_SECONDS, "detection", policy=policy).cluster.spec) == PROFILES["default"]


def test_own_timing_value_stays_until_the_profile_changes_and_its_end_is_shown() -> None:
    assert timing_of(after("timing.ttl=3s", "lastNode=serve").cluster.spec).ttl == 3
    plan = after("timing.ttl=3s", "profile=wan")
    assert timing_of(plan.cluster.spec) == PROFILES["wan"]
    assert [change.key for change in plan.changes] == ["profile", "timing.ttl", "detection.time"]


def test_plan_names_what_would_defeat_the_change() -> None:
    assert has_message(after(TWENTY_SECONDS, watchdog="watchdog 10s").effects[0], "cluster_settings.short_watchdog")
    assert has_message(after(TWENTY_SECONDS, "profile=wan").effects[0], "cluster_settings.detection_prevails")


@pytest.mark.parametrize("policy", ["", "gateway"])
def test_shorter_time_applies_only_after_the_current_leases(policy: str) -> None:
    assert has_message(after(TWENTY_SECONDS, "detection", policy=policy).effects[0], "cluster_settings.applies_later")
    assert after(TWENTY_SECONDS, policy=policy).effects == []


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("profile=slow", "node_config.use_one_of"),
        ("detection.misses=5", "cluster_settings.incomplete_detection"),
        ("detection.misses=-1", "cluster_settings.invalid_misses"),
        ("detection.interval=1m detection.misses=5", "detection.too_long"),
        ("timing.ttl=100ms", "timing.inequality_violated"),
        (f"{TWENTY_SECONDS} timing.ttl=3s", "detection.contradicts_timing"),
        ("timing.agentGrace=1s", "config.unknown_key"),
    ],
)
def test_invalid_value_is_refused(command: str, code: str) -> None:
    with pytest.raises(Refused, match=pattern(code)):
        after(command)
