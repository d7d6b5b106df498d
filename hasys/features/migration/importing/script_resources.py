"""Add the resources that replace or run the start and stop scripts of another product."""

from collections.abc import Mapping, Sequence
from typing import Any

from hasys.features.migration.importing.result import ImportResult, to_dns_label
from hasys.features.migration.importing.shell_scripts import ShellCommand, find_external_cgroups
from hasys.model.coded_messages import msg

MAX_AFTER_ENTRIES = 64


def after_field(names: Sequence[str]) -> dict[str, list[str]]:
    """Return the ``after`` field of a spec, or nothing if there are no names."""
    return {"after": list(names[-MAX_AFTER_ENTRIES:])} if names else {}


def add_units(
    result: ImportResult, group: str, units: Sequence[str], after: Sequence[str], settings: Mapping[str, Any]
) -> dict[str, str]:
    """Add services that start one after the other, and return the name of the resource for each."""
    names = {}
    for unit in units:
        spec = {"unit": unit, **settings, **after_field(after)}
        names[unit] = result.add_object("SystemdUnit", to_dns_label(unit.removesuffix(".service"), "unit"), spec, group)
        after = [names[unit]]
    if units:
        result.record_behavior_difference(
            msg(
                "importer.units_supervised",
                "hasys restarts a service that fails, and then fails over; disable each service at boot on every node",
            )
        )
    return names


def add_application(
    result: ImportResult, group: str, name: str, spec: Mapping[str, Any], start_commands: Sequence[ShellCommand]
) -> str:
    """Add an Application whose ``spec`` has the scripts, and return its name."""
    cgroups = find_external_cgroups(start_commands)
    result.record_behavior_difference(
        msg(
            "importer.script_supervised",
            "{path} must exist on every node, exit with status 0 within {timeout}, and leave a process running unless "
            "spec.status is set",
            path=spec["start"]["command"][0],
            timeout=spec["start"]["timeout"],
        )
    )
    if any(command.program in ("docker", "podman", "systemctl") for command in start_commands):
        result.record_behavior_difference(
            msg(
                "importer.script_escapes",
                "{path} starts programs in other control groups; a fence reaches only those in spec.runsIn, so watch "
                "for the event NotFenceable",
                path=spec["start"]["command"][0],
            )
        )
    return result.add_object("Application", name, {**spec, **({"runsIn": cgroups} if cgroups else {})}, group)
