"""The check of ``hasys doctor`` that this node can use every device with which it may have to fence another node."""

import time
from collections.abc import Iterator, Sequence
from dataclasses import replace

from hasys.api.client import Client, from_node_config
from hasys.api.schema import fence_levels
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.config import NodeConfig
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.model.timing import format_seconds
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.resources import fence_agent
from hasys.resources.fence_sequence import Device
from hasys.util import grpc_event_loop
from hasys.util.role_lock import RoleLock
from hasys.v1 import objects_pb2 as pb

_API_TIMEOUT_SECONDS = 2.0
_MAX_DEVICE_SECONDS = 20.0
"""The longest time that the check waits for one action of a fence agent."""
_STATUS_ON, _STATUS_OFF = 0, 2
_QUERIES_PER_FENCE = 6
"""A reboot is five requests (state, off, state, on, state). The sixth allows for the pauses between them."""


def check_fence_devices(config: NodeConfig) -> Iterator[Finding]:
    """Yield a finding for each device that this node may use, if the node is running. Nothing is switched."""
    if RoleLock(config.run_dir, "agent").is_held():
        yield from grpc_event_loop.run(_fetch_and_check(config))


async def _fetch_and_check(config: NodeConfig) -> list[Finding]:
    try:
        async with Client(replace(from_node_config(config), patience=_API_TIMEOUT_SECONDS)) as client:
            objects = (await client.list("Fencing", stale=True, timeout=_API_TIMEOUT_SECONDS)).objects
    except HasysError:
        return []  # The connectivity check reports this.
    return await check_fencings([obj.fencing for obj in objects], config.name)


async def check_fencings(fencings: Sequence[pb.Fencing], node: str) -> list[Finding]:
    """Return the findings for the Fencing objects whose agents ``node`` may run.

    The devices are queried in turn, because many PDUs accept only one session.
    """
    findings = []
    for fencing in fencings:
        target, spec = fencing.metadata.name, fencing.spec
        if target == node or (spec.nodes and node not in spec.nodes):
            continue
        check = msg("doctor.check_fencing", "fencing of {node}", node=target)
        if danger := fence_levels.explain_shared_levels(target, spec, fencings):
            findings.append(Finding(WARN, check, danger, _advise_fix(target)))
        for number, level in enumerate(fence_levels.levels_of(spec), 1):
            for index, device in enumerate(level, 1):
                name = fence_levels.describe_device(number, index, device.agent) if spec.levels else device.agent
                findings.append(await _check_device(check, name, device, target))
        findings += _check_wait(check, spec)
    return findings


def _advise_fix(target: str) -> str:
    return msg(
        "doctor.fix_fence_device", "fix this before {node} has to be fenced; see 'hasys help platforms'", node=target
    )


async def _check_device(check: str, name: str, spec: pb.FencingDevice, target: str) -> Finding:
    fix = _advise_fix(target)
    try:
        device = await Device.load(name, spec)
    except fence_agent.FenceFailed as e:
        return Finding(WARN, check, str(e), fix)
    timeout, device = device.timeout, replace(device, timeout=min(device.timeout, _MAX_DEVICE_SECONDS))
    actions = await device.read_actions()
    action = "monitor" if actions and "status" not in actions else "status"
    started_at = time.monotonic()
    result = await device.run(action)
    seconds = time.monotonic() - started_at
    if result.code == _STATUS_ON and seconds * _QUERIES_PER_FENCE > timeout:
        problem = msg(
            "doctor.fence_device_slow",
            t"one query took {seconds:.1f} s, so a fence may not finish within its timeout of {timeout:g} s",
        )
        fix = msg(
            "doctor.fix_fence_device_slow",
            "increase the timeout, or for IPMI set the option cipher; see 'hasys help fence-agents'",
        )
        return Finding(WARN, check, concat(name, ": ", problem), fix)
    if result.code == _STATUS_ON:
        return Finding(GOOD, check, concat(name, ": ", msg("doctor.fence_device_responds", "the device responds")))
    if action == "status" and result.code == _STATUS_OFF:
        fix = msg(
            "doctor.fix_fence_device_off",
            "if {node} is running, the options are wrong or address another machine; see 'hasys help platforms'",
            node=target,
        )
    return Finding(WARN, check, fence_agent.describe_failure(name, action, result), fix)


def _check_wait(check: str, spec: pb.FencingSpec) -> Iterator[Finding]:
    wait, needed = duration_field_seconds(spec, "wait"), fence_levels.min_useful_wait_seconds(spec)
    if spec.levels and 0 < wait < needed:
        problem = msg(
            "doctor.fence_wait_too_short",
            "groups start elsewhere after {wait}, but trying every level can take {needed}",
            wait=format_seconds(wait),
            needed=format_seconds(needed),
        )
        yield Finding(WARN, check, problem, msg("doctor.fix_fence_wait", "increase spec.wait, or shorten the timeouts"))
