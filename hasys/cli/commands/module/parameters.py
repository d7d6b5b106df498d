"""Determine a module's parameter values from options, saved values, detection on this host, or prompts."""

import os
import sys
from collections.abc import Callable, Mapping, Sequence

import click

from hasys.api.schema.manifest_hints import did_you_mean_suffix
from hasys.cli.commands.module.sources import localized
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.terms import api_answer
from hasys.modules import templates
from hasys.modules.definition import Module, Parameter, is_condition_met
from hasys.util import commands

DETECT_TIMEOUT_SECONDS = 10.0
"""The timeout for a command that detects a parameter's value."""


def parse_set_arguments(settings: Sequence[str], module: Module) -> dict[str, str]:
    """Parse the ``name=value`` arguments of ``--set``. Raises :class:`Refused`."""
    values = {}
    names = [parameter.name for parameter in module.parameters]
    for setting in settings:
        name, equals, value = setting.partition("=")
        if not equals:
            raise Refused(msg("cli_module.invalid_setting", t"--set {setting}: expected name=value"))
        name, value = api_answer(module.name, name, value)
        if name not in names:
            raise Refused(
                msg(
                    "cli_module.unknown_parameter",
                    "--set {setting}: {module} has no parameter {name!r}{suggestion}",
                    setting=setting,
                    module=module.name,
                    name=name,
                    suggestion=did_you_mean_suffix(name, [known.standard_name for known in module.parameters]),
                )
            )
        values[name] = value
    return values


def resolve_values(
    module: Module, explicit: Mapping[str, str], saved: Mapping[str, str], group: str, *, interactive: bool,
    before_prompt: Callable[[Mapping[str, str]], None] = lambda values: None,
) -> dict[str, str]:  # fmt: skip
    """Return a value for every parameter of a module that applies according to its ``when`` condition.

    ``explicit`` values take precedence over those ``saved`` by the previous installation, and neither are prompted for
    again. ``before_prompt`` receives the values that are known before each prompt. Raises :class:`Refused` with a list
    of all missing parameters.
    """
    values: dict[str, str] = {}
    missing = []
    for parameter in module.parameters:
        if not is_condition_met(parameter.when, values):
            if explicit.get(parameter.name):  # An empty value asks for nothing.
                raise Refused(
                    msg(
                        "cli_module.parameter_not_applicable",
                        "--set {parameter}: applies only with {condition}",
                        parameter=parameter.standard_name,
                        condition=parameter.describe_condition(),
                    )
                )
            continue
        value = explicit.get(parameter.name, saved.get(parameter.name))
        if value is None:
            detected = detect_value(parameter, {**values, "group": group})
            default = detected or parameter.default
            needs_answer = not parameter.advanced if default else not parameter.optional
            if interactive and needs_answer:
                before_prompt(values)
                value = prompt_value(parameter, default)
            elif default or parameter.optional:
                value = default
                if detected:
                    print_message(
                        msg(
                            "cli_module.parameter_detected",
                            "detected on this machine: {parameter}={value}",
                            parameter=parameter.name,
                            value=detected,
                        )
                    )
        if value is None:
            missing.append(f"--set {parameter.name}=...: {localized(parameter.title)}")
            continue
        try:
            parameter.parse(value)
        except Refused as e:
            raise Refused(concat(parameter.standard_name, ": ", e)) from None
        values[parameter.name] = value
    if missing:
        raise Refused("\n".join(missing))
    return values


def prompt_value(parameter: Parameter, default: str) -> str:
    """Prompt on the terminal until the user enters a valid value."""
    if parameter.help:
        click.echo(localized(parameter.help))

    def validate(text: str) -> str:
        _, text = api_answer(parameter.module, parameter.name, text)
        try:
            parameter.parse(text)
        except Refused as e:
            raise click.UsageError(translate(concat(e))) from None
        return text

    choices = f" ({', '.join(parameter.standard_choices)})" if parameter.choices else ""
    # Without a default, click would repeat the prompt after an empty answer and not say why.
    prompt = localized(parameter.title) + choices
    return str(
        click.prompt(prompt, default=parameter.standard_value(default), show_default=bool(default), value_proc=validate)
    )


def detect_value(parameter: Parameter, values: Mapping[str, str]) -> str:
    """Run the parameter's ``find`` command on this host, and return its first line if that is a valid value, else "".

    ``values`` holds the preceding parameters and the name of the group.
    """
    if not parameter.find:
        return ""
    try:
        argv = [templates.substitute_placeholders(argument, values) for argument in parameter.find]
        result = commands.run(argv, timeout=DETECT_TIMEOUT_SECONDS, environment=os.environ, cwd="/")
        lines = result.stdout_bytes.decode().split("\n")  # A manifest cannot name a path in another encoding.
        value = next((line.strip() for line in lines if line.strip()), "")
        parameter.parse(value)
    except Refused, UnicodeDecodeError:
        return ""
    return value


def can_prompt() -> bool:
    return sys.stdin.isatty()
