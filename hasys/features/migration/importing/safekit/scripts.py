"""Translate ``<user>`` and the scripts in the ``bin`` directory of a module."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from hasys.features.migration.importing.result import ImportResult
from hasys.features.migration.importing.safekit.document import Element, has_macro
from hasys.features.migration.importing.script_resources import add_application, add_units, after_field
from hasys.features.migration.importing.shell_scripts import (
    ShellCommand,
    find_equivalent_units,
    parse_commands,
    to_unit_name,
)
from hasys.features.migration.importing.sources import Files
from hasys.model.coded_messages import msg

_SECRET_NAME = re.compile(r"PASS|PWD|SECRET|TOKEN|KEY|CREDENTIAL", re.IGNORECASE)
_SECRET_VALUE = re.compile(r"://[^/\s:]*:[^/\s]*@|(password|pwd)\s*=", re.IGNORECASE)
_SAFEKIT_REFERENCE = re.compile(r"\$\{?SAFE(?:BIN|VAR|USERVAR|USERCONF)?\b|\bsafekit\b")
_TEMPLATE_PROGRAMS = frozenset(
    [
        "source",
        ".",
        "for",
        "read",
        "$gracefulStop",
        "Manage_Service",
        "Check_Service",
        "Get_ServicesArray",
        "Stop_Module_And_Exit",
    ]
)
"""The programs that occur in SafeKit's own scripts for the variable SERVICES."""
_START_TIMEOUT, _DEFAULT_STOP_SECONDS = "10m", 300.0


@dataclass
class Services:
    """The resources that replace the scripts."""

    names: list[str] = field(default_factory=list)
    by_unit: Mapping[str, str] = field(default_factory=dict)
    stop_seconds: float = 0


@dataclass(frozen=True, slots=True)
class ScriptContext:
    """The module whose scripts are translated."""

    name: str
    group: str
    mode: str
    retries: int
    scripts: Files | None
    """The files in ``bin``, or None if only userconfig.xml is available."""
    directory: str
    """The directory of the scripts on the nodes."""


def add_services(result: ImportResult, service: Element, module: ScriptContext, after: Sequence[str]) -> Services:
    """Add the systemd services that the scripts start, or else an Application that runs the scripts."""
    users, scripts = service.take_all("user"), module.scripts
    suffix = "both" if module.mode == "farm" else "prim"
    if module.mode == "light" and "start_both" in (scripts or {}):
        suffix = "both"
    start, stop = f"start_{suffix}", f"stop_{suffix}"
    if not users:
        for name in scripts or ():
            result.record_untranslated(f"bin/{name}", msg("import_safekit.no_user", "not run without <user>"))
        return Services()
    _report_other_scripts(result, scripts or {}, (start, stop))
    user = users[0]
    stop_seconds = user.take_seconds("nicestoptimeout", _DEFAULT_STOP_SECONDS)
    elements = {var.take("name"): var for element in users for var in element.take_all("var")}
    variables = {name: var.take("value") for name, var in elements.items()}
    texts = {name: (scripts or {}).get(name) for name in (start, stop)}
    commands = {name: parse_commands(text or "", variables) for name, text in texts.items()}
    uses_template = "Get_ServicesArray" in (texts[start] or "") if scripts is not None else "SERVICES" in variables
    units = None
    if uses_template:
        units = _listed_units(elements.pop("SERVICES", user), variables.get("SERVICES", ""))
        _report_custom_commands(result, commands)
    elif scripts is not None and start not in scripts:
        units = []
    elif scripts is not None and all(text is not None or name not in scripts for name, text in texts.items()):
        units = find_equivalent_units(*([item for item in commands[name] if not _is_log(item)] for name in texts))
    if scripts is None:
        result.record_behavior_difference(
            msg(
                "import_safekit.scripts_not_read",
                "the scripts were not read; import the directory of the module or its .safe archive to check them",
            )
        )
    if units is not None:
        for element in elements.values():
            element.skip_reason = msg("import_safekit.variable_unused", "no script runs that could use the variable")
        if stop in (scripts or {}) and start not in (scripts or {}):
            _report_other_scripts(result, {stop: None}, ())
        settings = {"stopTimeout": f"{stop_seconds:g}s", "restart": {"retries": module.retries}}
        by_unit = add_units(result, module.group, units, after, settings)
        return Services(list(by_unit.values()), by_unit, stop_seconds if units else 0)
    for name, text in texts.items():
        _report_safekit_calls(result, name, text or "")
    env = {"SAFEMODULE": module.name, "SAFEUSERBIN": module.directory, **_environment(elements, variables)}
    state = "UP" if suffix == "both" else "ALONE"
    spec = {
        "start": {
            "command": [f"{module.directory}/{start}", "WAIT", state, "start"],
            "timeout": _START_TIMEOUT,
            "env": env,
        },
        "restart": {"retries": module.retries},
        **after_field(after),
    }
    if scripts is None or stop in scripts:
        command = [f"{module.directory}/{stop}", state, "STOP", "stop"]
        spec["stop"] = {"command": command, "timeout": f"{stop_seconds:g}s", "env": dict(env)}
    return Services([add_application(result, module.group, "application", spec, commands[start])], {}, stop_seconds)


def _listed_units(element: Element, value: str) -> list[str]:
    names = [name.strip() for name in value.split(",") if name.strip()]
    units = [to_unit_name(name) for name in names]
    if not units or not all(units):
        element.skip_reason = msg(
            "import_safekit.invalid_services",
            "SERVICES is not a list of systemd services; set its macro with --set SERVICES=NAME,NAME",
        )
        return []
    return list(dict.fromkeys(units))


def _is_log(command: ShellCommand) -> bool:
    return command.program == "safekit" and command.operands[:1] in (["printi"], ["printe"], ["printw"])


def _report_custom_commands(result: ImportResult, commands_by_script: Mapping[str, Sequence[ShellCommand]]) -> None:
    """Report what a user has added to SafeKit's scripts for SERVICES, which the systemd services replace."""
    for name, commands in commands_by_script.items():
        for command in commands:
            is_template_assignment = not command.words and command.substituted_programs <= _TEMPLATE_PROGRAMS
            if command.has_effect and not (
                command.program in _TEMPLATE_PROGRAMS or is_template_assignment or _is_log(command)
            ):
                result.record_untranslated(
                    f"bin/{name}:{command.line}",
                    msg("import_safekit.custom_command", "the script no longer runs; put this in a Command or a Delay"),
                )


def _report_safekit_calls(result: ImportResult, name: str, text: str) -> None:
    numbers = [
        str(number)
        for number, line in enumerate(text.split("\n"), start=1)
        if not line.lstrip().startswith("#") and _SAFEKIT_REFERENCE.search(line)
    ]
    if numbers:
        result.record_untranslated(
            f"bin/{name}:{','.join(numbers[:40])}",
            msg("import_safekit.safekit_call", "these lines need SafeKit; log with echo, and fail with 'exit 1'"),
        )


def _environment(elements: Mapping[str, Element], variables: Mapping[str, str]) -> dict[str, str]:
    env: dict[str, str] = {}
    for name, value in variables.items():
        if _SECRET_NAME.search(name) or _SECRET_VALUE.search(value):
            elements[name].skip_reason = msg(
                "import_safekit.secret",
                "{name} may be a secret, which a manifest would expose; set it in the script",
                name=name[:64],
            )
        elif (
            not re.fullmatch(r"[A-Za-z_]\w{0,63}", name, re.ASCII)
            or has_macro(value)
            or "\ufffd" in value
            or len(env) > 200
        ):
            elements[name].skip_reason = msg(
                "import_safekit.invalid_variable", "the name is invalid, or the value has an undefined macro"
            )
        else:
            env[name] = value
    return env


def _report_other_scripts(result: ImportResult, scripts: Files, translated: Sequence[str]) -> None:
    for name in (name for name in scripts if name not in translated):
        if re.fullmatch(r"(start|stop)_(second|sec|both)", name):
            reason = msg("import_safekit.standby_script", "hasys runs no script on a Standby; use another group")
        elif name in ("prestart", "poststop"):
            reason = msg("import_safekit.prestart", "not run, so stop the service and disable it at boot yourself")
        else:
            reason = msg("import_safekit.other_script", "hasys does not call this file")
        result.record_untranslated(f"bin/{name}", reason)
