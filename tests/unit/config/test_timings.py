"""Check that timing profiles and previously stored timings keep their meaning across versions."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.api.schema.protobuf_time_conversion import expand_timing, timing_of
from hasys.api.schema.validation import check_objects
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.errors import ConfigRefused
from hasys.model.timing import LEGACY_PROFILES, PROFILES, Timing
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english, has_message, pattern

ORIGINAL_PROFILES = {
    "default": Timing(1.0, 0.115, 0.15, 0.35, 0.37, 0.49, 0.01, 0.02, 0.1),
    "fast": Timing(0.5, 0.04, 0.06, 0.13, 0.15, 0.24, 0.005, 0.01, 0.05),
    "fastest": Timing(0.25, 0.024, 0.025, 0.105, 0.11, 0.134, 0.002, 0.01, 0.03),
    "wan": Timing(5.0, 0.4, 0.6, 1.4, 1.6, 2.6, 0.3, 0.1, 0.25),
}
"""These values must never change.

Clusters store these profile names without explicit values, and members that run other versions interpret the names this
way.
"""
BASE_CONFIG = "cluster: c\nclusterId: c1\nnode: n1\nmembers:\n- {name: n1, addresses: [127.0.0.1]}\n"


def load_config(directory: Path, yaml_text: str) -> NodeConfig:
    for secret in ("node.key", "node.secret"):
        (directory / secret).touch(mode=0o600)
    (directory / "node.yaml").write_text(f"{BASE_CONFIG}{yaml_text}\n")
    return load(directory)


def make_spec(profile: str, **overrides: int) -> pb.ClusterSpec:
    """Return a cluster spec for ``profile`` with the given timing overrides, in milliseconds."""
    cluster_spec = pb.ClusterSpec(profile=profile)
    for name, value in overrides.items():
        getattr(cluster_spec.timing, name).FromMilliseconds(value)
    return cluster_spec


@pytest.mark.parametrize("profile", PROFILES)
def test_bare_profile_name_keeps_its_original_values(profile: str, tmp_path: Path) -> None:
    assert timing_of(make_spec(profile)) == LEGACY_PROFILES[profile] == ORIGINAL_PROFILES[profile]
    assert load_config(tmp_path, f"profile: {profile}").initial_cluster_timing() == ORIGINAL_PROFILES[profile]


@pytest.mark.parametrize("profile", PROFILES)
def test_every_profile_is_valid_and_is_stored_with_explicit_values(profile: str) -> None:
    desired = make_spec(profile)
    expand_timing(desired, None)
    assert timing_of(desired).check_new_values() == PROFILES[profile]


def test_timing_accepted_by_older_version_still_loads_but_cannot_be_applied() -> None:
    stored = make_spec("default", ttl=1500, heartbeat=100, keepalive=300, leader_fallback=350)
    assert timing_of(stored).keepalive == 0.3
    desired = pb.Object(cluster=pb.Cluster(metadata=pb.Metadata(name="c"), spec=stored))
    faults = {fault.field: fault.message for fault in check_objects([desired], ClusterStateMachine())}
    assert faults["spec.timing"] == english(
        "timing.inequality_violated", low_name="2 x keepalive", low="600ms", high_name="leader_fallback", high="350ms"
    )


def test_overrides_are_validated_against_current_profile() -> None:
    desired = make_spec("default", ttl=1000)
    expand_timing(desired, None)
    assert len(desired.timing.ListFields()) == 1, "nothing is written out of what cannot be"
    faults = check_objects(
        [pb.Object(cluster=pb.Cluster(metadata=pb.Metadata(name="c"), spec=desired))], ClusterStateMachine()
    )
    assert any(
        fault.field == "spec.timing" and has_message(fault.message, "timing.inequality_violated", low="987.5ms")
        for fault in faults
    )


@pytest.mark.parametrize("timing", PROFILES.values(), ids=list(PROFILES))
def test_relaxed_timing_does_not_suspect_guard_that_uses_periods_of_longer_ttl(timing: Timing) -> None:
    slowest = replace(timing, ttl=20.0, keepalive=5.0).check()
    relaxed = timing.relaxed_for_max_ttl(slowest.ttl)
    assert relaxed.suspicion_timeout > slowest.keepalive
    assert relaxed.leader_fallback > 2 * slowest.keepalive


def test_node_yaml_timing_overrides_profile(tmp_path: Path) -> None:
    overrides = "timing: {ttl: 5.5s, leaderFallback: 1.5s, keepalive: 570ms}"
    timing = load_config(
        tmp_path, f"profile: wan\nwatchdog: {{mode: auto, timeout: 11s}}\n{overrides}"
    ).initial_cluster_timing()
    assert timing == replace(PROFILES["wan"], ttl=5.5, leader_fallback=1.5, keepalive=0.57)


@pytest.mark.parametrize(
    ("yaml_text", "message"),
    [
        ("timing: 3", "timing: " + pattern("node_config.invalid_timing", names=re.compile("ttl, heartbeat, .*"))),
        (
            "timing: {TTL: 1s}",
            "timing: " + pattern("node_config.invalid_timing", names=re.compile("ttl, heartbeat, .*")),
        ),
        ("timing: {ttl: soon}", r"timing\.ttl: " + pattern("node_config.invalid_duration", value="'soon'")),
        ("timing: {ttl: 1}", r"timing\.ttl: " + pattern("node_config.expected_string", value=1)),
        ("timing: {ttl: 300ms}", re.escape("timing: heartbeat + keepalive + election_max")),
    ],
    ids=["not a mapping", "unknown field", "not a duration", "not a string", "too short"],
)
def test_invalid_timing_is_refused_with_field_name(tmp_path: Path, yaml_text: str, message: str) -> None:
    with pytest.raises(ConfigRefused, match=message):
        load_config(tmp_path, yaml_text)
