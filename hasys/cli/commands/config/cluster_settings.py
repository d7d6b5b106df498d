"""Show and change the failure detection and the other settings of the Cluster object by key."""

from collections.abc import Mapping
from copy import deepcopy
from dataclasses import dataclass, replace

from hasys.api.schema.cluster_timing import complete_timing
from hasys.api.schema.protobuf_time_conversion import (
    format_duration,
    parse_duration,
    seconds,
    timing_of,
    timing_to_proto,
)
from hasys.lease.wire import UNKNOWN_HEALTH
from hasys.model.coded_messages import concat, msg
from hasys.model.detection import DERIVED_FIELDS, detection_seconds, needs_agreed_ttl
from hasys.model.errors import Refused
from hasys.model.setting_changes import Setting, SettingChange, unknown_key
from hasys.model.timing import PROFILES, InvalidTiming, format_seconds
from hasys.store.policy_record_conversion import policy_record_of
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

TARGET = "cluster"
_TIMING_FIELDS = {f"timing.{f.json_name}": f.name for f in pb.Timing.DESCRIPTOR.fields if f.name != "agent_grace"}
"""The guards take ``agentGrace`` from node.yaml, so it cannot change here."""
KEYS = ("profile", "detection.interval", "detection.misses", "lastNode", *_TIMING_FIELDS)
SECTIONS = ("profile", "detection", "lastNode", "timing")
_TIME_KEY = "detection.time"
"""The resulting detection time, which a plan shows among its changes."""


@dataclass(frozen=True, slots=True)
class ClusterChange:
    cluster: pb.Cluster
    changes: list[SettingChange]
    effects: list[str]
    takes_steps: bool
    """Whether two nodes must agree on the new time, as in a change of the policy."""


def list_settings(spec: pb.ClusterSpec) -> list[Setting]:
    """Return the settings of a stored cluster. A timing value that follows from other settings counts as a default."""
    profile, has_detection = spec.profile or "default", spec.HasField("detection")
    timing, base = timing_to_proto(timing_of(spec)), timing_to_proto(PROFILES[profile])
    return [
        Setting("profile", profile, profile == "default"),
        Setting("detection.interval", format_duration(spec.detection.interval) * has_detection, not has_detection),
        Setting("detection.misses", str(spec.detection.misses) * has_detection, not has_detection),
        Setting("lastNode", pb.ClusterSpec.LastNode.Name(spec.last_node), spec.last_node == pb.ClusterSpec.Serve),
        *(
            Setting(
                key, format_duration(value), value == getattr(base, name) or (has_detection and name in DERIVED_FIELDS)
            )
            for key, name in _TIMING_FIELDS.items()
            for value in (getattr(timing, name),)
        ),
    ]


def plan_change(stored: pb.Cluster, status: api.StatusResponse, values: Mapping[str, str | None]) -> ClusterChange:
    """Return the Cluster to apply. Raises ``Refused`` and ``Invalid``."""
    record = policy_record_of(stored)
    policy = record.lasting_mode.policy if record is not None else status.cluster.policy
    cluster = pb.Cluster(metadata=stored.metadata, spec=_edit(stored.spec, values))
    complete_timing(cluster, None, policy)
    try:
        timing = timing_of(cluster.spec)
    except InvalidTiming as error:
        raise Refused(str(error)) from None
    changes = [
        SettingChange(old.key, old.value, new.value)
        for old, new in zip(list_settings(stored.spec), list_settings(cluster.spec), strict=True)
        if old.value != new.value and not (old.key in _TIMING_FIELDS and old.is_default and new.is_default)
    ]
    before, after = seconds(status.cluster.detection_time), round(detection_seconds(timing, policy), 3)
    is_retimed = abs(before - after) >= 0.01
    if is_retimed:
        changes.append(SettingChange(_TIME_KEY, format_seconds(before), format_seconds(after)))
    takes_steps = needs_agreed_ttl(policy) and (is_retimed or bool(status.cluster.policy_change))
    effects = describe_short_watchdogs(status, after) if is_retimed else []
    if takes_steps:
        effects.append(
            msg(
                "cluster_settings.no_failover",
                "the services keep running, but no group fails over automatically until both nodes have the new time",
            )
        )
    elif is_retimed and after < before:
        effects.append(
            msg(
                "cluster_settings.applies_later",
                "a failover takes as long as before until the current leases have expired, in about {time}",
                time=format_seconds(timing_of(stored.spec).ttl),
            )
        )
    if "profile" in values and cluster.spec.HasField("detection") and not is_retimed:
        effects.append(
            msg(
                "cluster_settings.detection_prevails",
                "the interval and the misses still set the detection time; to use that of the profile, run 'hasys "
                "config unset cluster detection'",
            )
        )
    return ClusterChange(cluster, changes, effects, takes_steps)


def describe_short_watchdogs(status: api.StatusResponse, detection: float) -> list[str]:
    """Return a warning for each armed watchdog that tolerates less than the detection time."""
    return [
        msg(
            "cluster_settings.short_watchdog",
            "the watchdog of {node} resets it after a stall of {timeout}; raise its watchdog.timeout too",
            node=node.name,
            timeout=format_seconds(timeout),
        )
        for node in status.nodes
        if 0 < (timeout := replace(UNKNOWN_HEALTH, watchdog=node.guard.watchdog).watchdog_timeout) < detection
    ]


def _edit(stored: pb.ClusterSpec, values: Mapping[str, str | None]) -> pb.ClusterSpec:
    """Return the changed spec with only those timing values that a user has chosen and that still apply."""
    spec = deepcopy(stored)
    for key, text in values.items():
        if key not in KEYS and (text or key not in SECTIONS):
            raise unknown_key(TARGET, key, KEYS)
        try:
            _set(spec, key, text or "")
        except ValueError as error:
            raise Refused(concat(key, ": ", str(error))) from None
    if spec.HasField("detection") and not (spec.detection.HasField("interval") and spec.detection.misses):
        raise Refused(
            msg(
                "cluster_settings.incomplete_detection",
                "set both values, as in 'hasys config set cluster detection.interval=1s detection.misses=10'",
            )
        )
    has_detection = spec.HasField("detection") or stored.HasField("detection")
    for key, name in _TIMING_FIELDS.items():
        if not values.get(key) and (spec.profile != stored.profile or (has_detection and name in DERIVED_FIELDS)):
            spec.timing.ClearField(name)  # type: ignore[arg-type]
    return spec


def _set(spec: pb.ClusterSpec, key: str, text: str) -> None:
    if key == "profile":
        spec.profile = _choose(text or "default", list(PROFILES))
    elif key == "lastNode":
        spec.last_node = pb.ClusterSpec.LastNode.Value(_choose(text or "Serve", pb.ClusterSpec.LastNode.keys()))
    elif key in _TIMING_FIELDS and text:
        getattr(spec.timing, _TIMING_FIELDS[key]).CopyFrom(parse_duration(text))
    elif key in _TIMING_FIELDS:
        spec.timing.ClearField(_TIMING_FIELDS[key])  # type: ignore[arg-type]
    elif not text:
        spec.ClearField("timing" if key == "timing" else "detection")
    elif key == "detection.interval":
        spec.detection.interval.CopyFrom(parse_duration(text))
    elif text.isdecimal() and len(text) < 10 and int(text):
        spec.detection.misses = int(text)
    else:
        raise ValueError(msg("cluster_settings.invalid_misses", "expected a whole number of at least 2"))


def _choose(text: str, options: list[str]) -> str:
    for option in options:
        if option.lower() == text.lower():
            return option
    raise ValueError(msg("node_config.use_one_of", "use one of {names}", names=", ".join(options)))
