"""Compare what keepalived does for a group on each node. A group of hasys is the same on all of them."""

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise
from typing import Any, NamedTuple

from hasys.features.migration.adoption.product import AdoptionPlan
from hasys.features.migration.importing.keepalived.result import KeepalivedImport
from hasys.features.migration.importing.result import Topic
from hasys.model.coded_messages import msg

_TIMING_FIELDS = ("interval", "timeout", "failures")


class Behavior(NamedTuple):
    """The settings of a group on one node. Most are short digests, because a command may contain a password."""

    commands: str
    checks: str
    network: str
    timing: str
    failback: str
    """The delay after which this node preempts, or "" if it never does."""


def read_behavior(result: KeepalivedImport, group: str) -> Behavior:
    """Summarize a group. The names and the order of its objects do not matter."""
    (spec,) = (obj["spec"] for obj in result.objects if obj["metadata"] == {"name": group})
    monitors = _select(result, group, "Monitor")
    addresses = [address["address"] for address in _select(result, group, "VirtualIP").values()]
    return Behavior(
        _digest(_without(command, "after") for command in _select(result, group, "Command").values()),
        _digest((_without(m, *_TIMING_FIELDS), result.weights.get((group, name))) for name, m in monitors.items()),
        _digest([spec.get("network"), *addresses]),
        _digest(monitors.values()),
        spec.get("failover", {}).get("failback", {}).get("quiet", ""),
    )


def _select(result: KeepalivedImport, group: str, kind: str) -> dict[str, dict[str, Any]]:
    members = (obj for obj in result.objects if obj["kind"] == kind and obj["metadata"].get("group") == group)
    return {obj["metadata"]["name"]: obj["spec"] for obj in members}


def _without(spec: Mapping[str, Any], *names: str) -> dict[str, Any]:
    return {name: value for name, value in spec.items() if name not in names}


def _digest(items: Iterable[object]) -> str:
    text = "\n".join(sorted(json.dumps(item, sort_keys=True) for item in items))
    return hashlib.sha256(text.encode()).hexdigest()[:6] if text else ""


def compare(plan: AdoptionPlan, group: str, behaviors: Mapping[str, Behavior], local_node: str) -> None:
    """Add an obstacle for each node that does something else than this one, and a note if only its timing differs."""
    local = behaviors[local_node]
    for node, other in behaviors.items():
        plan.obstacles += _find_differences(group, node, local, other)
        if other.checks == local.checks and other.timing != local.timing:
            plan.result.record_behavior_difference(
                msg(
                    "adopt_keepalived.timing_differs",
                    t"the checks of {group} have another interval, timeout or fall on {node}; this node's values apply",
                )
            )


def _find_differences(group: str, node: str, local: Behavior, other: Behavior) -> Iterator[str]:
    if other.commands != local.commands:
        yield msg(
            "adopt_keepalived.commands_differ",
            t"{group} has other notify scripts, arguments, users, routes or rules on {node} than on this node; move "
            t"what differs into a script that has the same path on every node, and reload keepalived",
        )
    if other.checks != local.checks:
        yield msg(
            "adopt_keepalived.checks_differ",
            t"{group} tracks other scripts, processes or interfaces on {node} than on this node, or with other users "
            t"or weights; make these lines the same, and reload keepalived. The content of a script may differ",
        )
    if other.network != local.network:
        yield msg(
            "adopt_keepalived.network_differs",
            t"{group} has another prefix length or dont_track_primary setting on {node} than on this node; make the "
            t"configurations agree",
        )


def apply_preemption(result: KeepalivedImport, group: dict[str, Any], behaviors: Mapping[str, Behavior]) -> None:
    """Let the group fail back, and follow its weighted checks, only if keepalived would with these priorities."""
    name, spec = group["metadata"]["name"], group["spec"]
    nodes = sorted(spec["nodes"], key=lambda node: node["priority"])
    spec.pop("failover", None)
    if quiet := behaviors[nodes[-1]["name"]].failback:
        spec["failover"] = {"failback": {"quiet": quiet}}
    weights = {monitor: abs(weight) for (owner, monitor), weight in result.weights.items() if owner == name}
    gap = min(higher["priority"] - lower["priority"] for lower, higher in pairwise(nodes))
    if sum(weights.values()) >= gap and any(behavior.failback for behavior in behaviors.values()):
        return
    for monitor in weights:
        _select(result, name, "Monitor")[monitor]["action"] = "Alert"
        result.record_behavior_difference(
            msg(
                "adopt_keepalived.weight_without_effect",
                "a failure of {monitor} does NOT move {group}, as under keepalived, because of nopreempt or too small "
                "a weight; to change that, set the action of the monitor to Failover",
                monitor=monitor,
                group=name,
            )
        )
    if not any(obj["spec"].get("action") == "Prefer" for obj in result.objects):
        result.discard_notes(Topic.WEIGHTS)
