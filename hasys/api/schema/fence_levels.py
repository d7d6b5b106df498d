"""The levels and devices of a Fencing, and the time that fencing can take. A single agent counts as one level."""

from collections.abc import Iterable

from hasys.api.schema.protobuf_time_conversion import duration, duration_field_seconds, seconds
from hasys.model.coded_messages import join_texts, msg
from hasys.v1 import objects_pb2 as pb

MAX_ATTEMPTS = 3
"""The number of rounds, each of which tries every level once."""
RETRY_SECONDS = 2.0
"""The delay between two rounds."""
POWER_OFF_SECONDS = 3.0
"""The time for which all devices of a level stay off in a reboot, so that the power supplies discharge."""
POWER_ON_ATTEMPTS = 2
"""The number of attempts to switch a device on again."""

_ADDRESS_OPTIONS = frozenset(("ip", "ipaddr", "plug", "port", "domain", "uuid"))
_IMPORTED_WAIT_SECONDS = 24 * 3600
"""The ``wait`` that the Pacemaker importer writes, which is the only trace of a Fencing's origin."""

Level = list[pb.FencingDevice]


def levels_of(spec: pb.FencingSpec) -> list[Level]:
    """Return copies of the devices of each level, each with its effective timeout."""
    single = pb.FencingDevice(agent=spec.agent, options=spec.options, secret_file=spec.secret_file)
    levels = [list(level.devices) for level in spec.levels] or [[single]]
    return [[_with_timeout(device, duration_field_seconds(spec, "timeout")) for device in level] for level in levels]


def _with_timeout(device: pb.FencingDevice, default: float) -> pb.FencingDevice:
    result = pb.FencingDevice()
    result.CopyFrom(device)
    if not device.HasField("timeout"):
        result.timeout.CopyFrom(duration(default))
    return result


def describe_agents(spec: pb.FencingSpec) -> str:
    """Return the agents in the order in which they are tried, such as "fence_ipmilan, then fence_apc + fence_apc"."""
    first, *others = (" + ".join(device.agent for device in level) for level in levels_of(spec))
    return join_texts(", ", [first, *(msg("fence_levels.then", t"then {agents}") for agents in others)])


def describe_device(level: int, number: int, agent: str) -> str:
    """Return the name of a device for messages. Levels and devices count from 1."""
    return msg("fence_levels.device", t"level {level}, device {number} ({agent})")


def explain_shared_levels(target: str, spec: pb.FencingSpec, fencings: Iterable[pb.Fencing]) -> str:
    """Return why fencing ``target`` with ``spec`` could power off another node of ``fencings``, or "".

    The Pacemaker importer of 0.3.0 could give each node the devices of all nodes. Equal devices can also be correct:
    the secret file may name the machine, or one address may lead to the peer over a direct cable. One equal level
    therefore counts only in an imported Fencing.
    """
    others = [other.metadata.name for other in fencings if other.metadata.name != target and _is_shared(spec, other)]
    if not others:
        return ""
    return msg(
        "fence_levels.shared",
        "{target} and {other} have the same fence devices, so a fence could power off the surviving node and is "
        "refused; keep only each node's own devices ('hasys config edit fencing {target}'), or, if they are correct, "
        "set spec.nodes so that no node runs them for both",
        target=target,
        other=min(others),
    )


def _is_shared(spec: pb.FencingSpec, other: pb.Fencing) -> bool:
    is_imported = _IMPORTED_WAIT_SECONDS in (spec.wait.seconds, other.spec.wait.seconds)
    # That importer could set `nodes` too. A node that runs one device for two targets cannot reach both.
    common = set(spec.nodes).intersection(other.spec.nodes or spec.nodes) - {other.metadata.name}
    if spec.nodes and not (is_imported and common):
        return False
    minimum = 1 if is_imported else 2
    if max(1, len(spec.levels)) < minimum:
        return False
    theirs = _identify_levels(other.spec)
    return sum(level in theirs for level in _identify_levels(spec)) >= minimum


def _identify_levels(spec: pb.FencingSpec) -> list[list[tuple[str, dict[str, str], str]]]:
    """Return what each level switches, except the levels whose secret file may name the machine."""
    return [
        [(device.agent, dict(device.options), device.secret_file) for device in level]
        for level in levels_of(spec)
        if all(not device.secret_file or not _ADDRESS_OPTIONS.isdisjoint(device.options) for device in level)
    ]


def max_fence_seconds(spec: pb.FencingSpec) -> float:
    """Return the longest time that fencing can take, which is if every run of an agent times out."""
    if not spec.levels:
        return MAX_ATTEMPTS * 2 * duration_field_seconds(spec, "timeout")
    round_seconds = RETRY_SECONDS
    for level in levels_of(spec):
        runs = 3 + POWER_ON_ATTEMPTS * (len(level) > 1)  # The metadata, the action and the status, and then "on".
        round_seconds += POWER_OFF_SECONDS + runs * sum(seconds(device.timeout) for device in level)
    return MAX_ATTEMPTS * round_seconds


def min_useful_wait_seconds(spec: pb.FencingSpec) -> float:
    """Return the time from the loss of a node until every device has had one timeout to respond."""
    timeouts = (seconds(device.timeout) for level in levels_of(spec) for device in level)
    return duration_field_seconds(spec, "delay") + sum(timeouts)
