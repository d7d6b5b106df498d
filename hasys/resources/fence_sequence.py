"""Fence a node through levels of devices. See docs/development/architecture/fencing.md.

Each round tries every level once, in order, so a device that does not respond delays the next level by one timeout.
A level succeeds only if all of its devices do.
"""

import logging
import os
import re
import time

import anyio

from hasys.api.schema import fence_levels
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.value_class import value_class
from hasys.resources import disk_threads, fence_agent
from hasys.resources.fence_agent import AgentResult, FenceFailed
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

_ACTION = re.compile(r"""<action\s[^>]*?\bname=["'](\w+)""")


@value_class
class Device:
    """A fence device whose agent is installed and whose secrets have been read."""

    name: str
    program: str
    options: dict[str, str]
    timeout: float

    @classmethod
    async def load(cls, name: str, spec: pb.FencingDevice) -> Device:
        """Return the device, or raise :class:`FenceFailed` if this node cannot use it."""
        try:
            program, secrets = await fence_agent.load(spec.agent, spec.secret_file)
            if not await disk_threads.access(program, os.access, program, os.X_OK):
                raise FenceFailed(
                    msg("application.command_not_executable", "command {path} is not executable", path=program)
                )
        except (FenceFailed, disk_threads.AccessTimeout) as e:
            raise FenceFailed(concat(name, ": ", str(e))) from None
        return cls(name, program, {**spec.options, **secrets}, seconds(spec.timeout))

    async def run(self, action: str) -> AgentResult:
        """Run one action. An agent that cannot be started counts as failed."""
        try:
            return await fence_agent.run_agent(self.program, {**self.options, "action": action}, self.timeout)
        except FenceFailed as e:
            return AgentResult(127, str(e))

    async def require(self, action: str) -> None:
        """Run one action, and raise :class:`FenceFailed` unless it succeeds."""
        if (result := await self.run(action)).code != 0:
            raise FenceFailed(fence_agent.describe_failure(self.name, action, result))

    async def read_actions(self) -> set[str]:
        """Return the actions in the agent's metadata, or none if it has no metadata."""
        return set(_ACTION.findall(await fence_agent.read_metadata(self.program, self.timeout)))


async def fence(spec: pb.FencingSpec) -> str:
    """Fence the node, and return a summary. Raise :class:`FenceFailed` with the last error of each level."""
    if not spec.levels:
        return await fence_agent.fence(spec)
    errors: dict[int, str] = {}
    for attempt in range(1, fence_levels.MAX_ATTEMPTS + 1):
        if attempt > 1:
            await anyio.sleep(fence_levels.RETRY_SECONDS)
        for number, level in enumerate(fence_levels.levels_of(spec), 1):
            try:
                summary = await _fence_with_level(number, level, reboot=spec.action == pb.FencingSpec.Reboot)
            except FenceFailed as e:
                log.warning("fencing failed at %s", e)
                errors[number] = str(e)
                continue
            failures = (
                msg("fence_sequence.earlier_failure", "failed before: {error}", error=e) for e in errors.values()
            )
            return join_texts("; ", [summary, *failures])
    raise FenceFailed(
        msg(
            "fence_agent.attempts_exhausted",
            "{error} ({count} attempts)",
            error=join_texts("; ", errors.values()),
            count=fence_levels.MAX_ATTEMPTS,
        )
    )


async def _fence_with_level(number: int, level: fence_levels.Level, *, reboot: bool) -> str:
    """Fence the node with one level, and return a summary. Nothing is switched unless every device is usable."""
    devices = [
        await Device.load(fence_levels.describe_device(number, index, device.agent), device)
        for index, device in enumerate(level, 1)
    ]
    started_at, notes = time.monotonic(), list[str]()
    if reboot and len(devices) > 1:
        notes = await _power_cycle(devices)
        action = "off, on" if len(notes) < len(devices) else "off"
    elif reboot and await _accepts_reboot(devices[0]):
        action = "reboot"
        await devices[0].require(action)
    else:
        action = "off"
        await _switch_off(devices, [])
    summary = msg(
        "fence_sequence.level_succeeded",
        "level {level} ({agents}): {action} {seconds:.1f} s",
        level=number,
        agents=" + ".join(device.agent for device in level),
        action=action,
        seconds=time.monotonic() - started_at,
    )
    return join_texts("; ", [summary, *notes])


async def _accepts_reboot(device: Device) -> bool:
    """Return False if the agent's metadata lacks the action reboot, as that of fence_kdump or a fabric agent does."""
    actions = await device.read_actions()
    return not actions or "reboot" in actions


async def _switch_off(devices: list[Device], attempted: list[Device]) -> None:
    """Switch all devices off, and then check that all are off together. An agent that cannot tell is trusted.

    Each device is added to ``attempted`` first, because a failed action may still have taken effect.
    """
    for device in devices:
        attempted.append(device)
        await device.require("off")
    for device in devices:
        if (await device.run("status")).code == 0:
            raise FenceFailed(fence_agent.describe_power_still_on(device.name))


async def _power_cycle(devices: list[Device]) -> list[str]:
    """Switch all devices off and then on, and return a note for each device that stays off.

    Rebooting the devices in turn would never interrupt a node with redundant power supplies. If the level fails, the
    power is restored too, because the node's BMC may be the next level.
    """
    # Switching a fabric device on would undo the fence. Such an agent offers no reboot.
    switches_power = {device.name: "reboot" in await device.read_actions() for device in devices}
    attempted: list[Device] = []

    async def switch_on() -> list[str]:
        errors = [await _switch_on(device) for device in attempted if switches_power[device.name]]
        return [error for error in errors if error]

    try:
        await _switch_off(devices, attempted)
    except FenceFailed as e:
        raise FenceFailed(join_texts("; ", [str(e), *await switch_on()])) from None
    await anyio.sleep(fence_levels.POWER_OFF_SECONDS)
    left_off = [
        msg("fence_sequence.left_off", "{device} stays off, because its agent offers no reboot", device=device.name)
        for device in devices
        if not switches_power[device.name]
    ]
    return await switch_on() + left_off


async def _switch_on(device: Device) -> str:
    """Switch the device on, and return the error if that fails. The node is fenced either way."""
    for _ in range(fence_levels.POWER_ON_ATTEMPTS):
        if (result := await device.run("on")).code == 0:
            return ""
    return fence_agent.describe_failure(device.name, "on", result)
