"""Check the parameters of a resource against the metadata of its agent."""

import re
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from hasys.api.schema.manifest_hints import did_you_mean_suffix
from hasys.model.coded_messages import msg
from hasys.model.secret_patterns import is_secret_name
from hasys.ocf.metadata import Metadata, Parameter
from hasys.ocf.secrets import MASK

GENERIC_PARAMETERS = frozenset(("OCF_CHECK_LEVEL", "trace_ra", "trace_file", "trace_dir"))
"""The parameters that the agents' shell library reads, and that no metadata lists."""
TRUE_VALUES = frozenset(("yes", "true", "1", "YES", "TRUE", "True", "ja", "on", "ON"))
"""The spellings that the agents' shell library takes as true. It takes any other value as false."""
_FALSE_VALUES = frozenset(("no", "false", "0", "off", "n", "nein"))
_INTEGER = re.compile(r"[+-]?[0-9]+|0x[0-9a-fA-F]+")


class ParameterProblem(NamedTuple):
    """A problem with one parameter. The message names the parameter, and never has the value of a secret."""

    parameter: str
    message: str


def check_parameters(
    metadata: Metadata, parameters: Mapping[str, str], secret_names: Collection[str] | None = ()
) -> list[ParameterProblem]:
    """Return the errors in the parameters: unknown names, values of the wrong type, and missing required ones.

    ``secret_names`` are the parameters in the secret file. Pass None if there is such a file but it is not at hand;
    then no parameter counts as missing.
    """
    known = [parameter.name for parameter in metadata.parameters]
    problems = []
    for name in sorted({*parameters, *(secret_names or ())} - GENERIC_PARAMETERS - metadata.undeclared):
        if (parameter := metadata.parameter(name)) is None:
            message = msg("ocf.unknown_parameter", t"the agent has no parameter {name!r}")
            problems.append(ParameterProblem(name, message + did_you_mean_suffix(name, known)))
        elif name in parameters and name in (secret_names or ()):
            message = msg("ocf.parameter_twice", t"parameter {name} is also set in secretFile; remove one")
            problems.append(ParameterProblem(name, message))
        elif message := check_value(parameter, parameters.get(name, "")):
            problems.append(ParameterProblem(name, message))
    if secret_names is not None:
        problems += _find_missing(metadata, {*secret_names, *(name for name in parameters if parameters[name])})
    return problems


def check_value(parameter: Parameter, value: str) -> str:
    """Return why a value does not fit the type of a parameter, or "" if it fits."""
    if not value or _fits_type(parameter, value):
        return ""
    # Many agents declare a type that is too narrow. Their default or their description then shows it.
    if parameter.type != "select" and (
        (parameter.default and not _fits_type(parameter, parameter.default))
        or re.search(rf"""["'`]{re.escape(value)}["'`]""", parameter.description)
    ):
        return ""
    expected = {"integer": msg("ocf.expected_integer", "an integer"), "boolean": "true, false"}
    return msg(
        "ocf.invalid_value",
        "parameter {name} cannot be {value!r}; expected {expected}",
        name=parameter.name,
        value=MASK if is_secret_name(parameter.name) else value[:80],
        expected=expected.get(parameter.type, ", ".join(parameter.options)),
    )


def find_warnings(metadata: Metadata, parameters: Mapping[str, str]) -> list[ParameterProblem]:
    """Return the parameters that work but should change: deprecated ones, and secrets that belong in a file."""
    warnings = []
    for name in sorted(parameters):
        parameter = metadata.parameter(name)
        if parameter is not None and parameter.deprecated:
            message = msg("ocf.deprecated_parameter", t"parameter {name} is deprecated")
            if parameter.replaced_with:
                message += msg("ocf.use_instead", "; use {names}", names=", ".join(parameter.replaced_with))
            warnings.append(ParameterProblem(name, message))
        if is_secret_name(name) and parameters[name]:
            message = msg(
                "ocf.secret_in_manifest",
                t"parameter {name} is visible to every user of the cluster; move it to secretFile",
            )
            warnings.append(ParameterProblem(name, message))
    return warnings


def can_reload(metadata: Metadata, old: Mapping[str, str], new: Mapping[str, str]) -> bool:
    """Return whether the ``reload-agent`` action can put every difference between the parameters into effect."""
    reloadable = {parameter.name for parameter in metadata.parameters if parameter.reloadable}
    changed = {name for name in {*old, *new} if old.get(name) != new.get(name)}
    return metadata.supports("reload-agent") and changed <= reloadable


def unique_values(metadata: Metadata, parameters: Mapping[str, str]) -> set[tuple[tuple[str, str], ...]]:
    """Return each combination of parameters, as names and values, that no other instance of the agent should have."""
    groups: dict[str, list[tuple[str, str]]] = {}
    for parameter in metadata.parameters:
        if parameter.unique_group:
            groups.setdefault(parameter.unique_group, []).append((parameter.name, parameters.get(parameter.name, "")))
    return {tuple(pairs) for pairs in groups.values() if any(value for _, value in pairs)}


def _find_missing(metadata: Metadata, present: Collection[str]) -> Iterator[ParameterProblem]:
    replaced = {name for old in metadata.parameters if old.name in present for name in old.replaced_with}
    for parameter in metadata.parameters:
        is_needed = parameter.required and not parameter.default and not parameter.deprecated
        if is_needed and parameter.name not in present and parameter.name not in replaced:
            message = msg("ocf.missing_parameter", t"parameter {parameter.name} is required")
            yield ParameterProblem(parameter.name, message)


def _fits_type(parameter: Parameter, value: str) -> bool:
    match parameter.type:
        case "integer":
            return _INTEGER.fullmatch(value) is not None
        case "boolean":
            return value in TRUE_VALUES or value.lower() in _FALSE_VALUES
        case "select":
            return not parameter.options or value in parameter.options
    return True
