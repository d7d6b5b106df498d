"""The rules that decide whether a change of the public surface breaks an existing caller."""

from collections.abc import Iterator, Sequence
from typing import Any

from tests.compatibility.surface import Surface


def breaking_changes(old: Surface, new: Surface) -> list[str]:
    """Return one line for each removal or incompatible change. Additions are compatible."""
    changes = []
    for name, before in old.items():
        if name not in new:
            if not _is_covered_by_variadic_argument(name, new):
                changes.append(f"{name}: removed")
            continue
        for key in sorted(before.keys() | new[name].keys()):
            changes += [f"{name}: {reason}" for reason in _property_changes(key, before.get(key), new[name].get(key))]
    return changes


def _is_covered_by_variadic_argument(name: str, new: Surface) -> bool:
    """Return whether an earlier argument of the same command now accepts any number of values."""
    command, _, position = name.partition(" #")
    return any(new.get(f"{command} #{earlier}", {}).get("repeatable") for earlier in range(1, int(position or 0)))


def _property_changes(key: str, old: Any, new: Any) -> Iterator[str]:
    match key:
        case "parameters":  # No parameters are recorded for a class without its own constructor.
            yield from _signature_changes(*(["self"] if signature is None else signature for signature in (old, new)))
        case "required":
            yield from (f"{name} is now required" for name in new if name not in old)
        case "choices" if old is None:
            yield f"now accepts only {', '.join(new)}"
        case "choices" if new is None:
            pass
        case "choices" | "labels" | "bases":
            yield from (f"{name} was removed from its {key}" for name in old or () if name not in (new or ()))
        case "repeatable" if new:
            pass
        case _ if old != new:
            yield f"{key} changed from {old} to {new}"


def _signature_changes(old: Sequence[str], new: Sequence[str]) -> Iterator[str]:
    before, after = _positional(old), _positional(new)
    if after[: len(before)] != before or (_is_variadic(old) and (after != before or not _is_variadic(new))):
        yield f"positional parameters changed from ({', '.join(old)}) to ({', '.join(new)})"
    if any(parameter.startswith("**") for parameter in old) and not any(
        parameter.startswith("**") for parameter in new
    ):
        yield "arbitrary keyword arguments are no longer accepted"
    names = {parameter.removesuffix("=") for parameter in new}
    for parameter in old:
        if not parameter.startswith("*") and parameter.removesuffix("=") not in names:
            yield f"parameter {parameter.removesuffix('=')} was removed"
    for parameter in new:
        if not parameter.startswith("*") and not parameter.endswith("=") and parameter not in old:
            yield f"parameter {parameter} is now required"


def _positional(parameters: Sequence[str]) -> list[str]:
    end = next((index for index, parameter in enumerate(parameters) if parameter.startswith("*")), len(parameters))
    return [parameter.removesuffix("=") for parameter in parameters[:end]]


def _is_variadic(parameters: Sequence[str]) -> bool:
    return any(
        parameter.startswith("*") and parameter != "*" and not parameter.startswith("**") for parameter in parameters
    )
