"""Validate the spec of a Fencing, which has either one agent or levels of devices."""

from collections.abc import Iterable, Iterator

from hasys.api.schema.field_rules import Problem
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

_SECRET_KEYWORDS = ("passw", "secret", "token", "community")
"""Substrings that mark the name of a fencing option as secret."""


def check(spec: pb.FencingSpec) -> Iterator[Problem]:
    """Yield the contradictions between fields that are individually valid."""
    if not spec.levels:
        if not spec.agent:
            yield "spec.agent", msg("validation.fence_agent_missing", "is missing: specify agent or levels")
        yield from _check_options(spec.options, "spec")
        return
    for field, value in (("agent", spec.agent), ("options", spec.options), ("secretFile", spec.secret_file)):
        if value:
            yield (
                f"spec.{field}",
                msg("validation.fence_field_with_levels", "cannot be combined with levels: set it on each device"),
            )
    for level_index, level in enumerate(spec.levels):
        for index, device in enumerate(level.devices):
            path = f"spec.levels[{level_index}].devices[{index}]"
            yield from _check_options(device.options, path)
            if device in level.devices[:index]:
                # A copied entry whose outlet was not changed would leave the second power supply on.
                yield (
                    path,
                    msg("validation.fence_device_twice", "repeats a device of this level: correct its options"),
                )


def _check_options(options: Iterable[str], path: str) -> Iterator[Problem]:
    for option in options:
        if option == "action":
            yield (
                f"{path}.options.action",
                msg("validation.fence_action_option", "is set by hasys: use spec.action instead"),
            )
        elif any(word in option.lower() for word in _SECRET_KEYWORDS):
            hint = msg(
                "validation.use_secret_file",
                "add a line {option}=... to {field} on the nodes",
                option=option,
                field=f"{path}.secretFile",
            )
            yield (
                f"{path}.options.{option}",
                msg(
                    "validation.option_is_secret",
                    "looks like a secret, which every user could read here: {advice}",
                    advice=hint,
                ),
            )
