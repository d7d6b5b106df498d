"""Parse and validate a module's definition.

The whole module is read before use, and all errors are reported together.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import yaml

from hasys.api.schema.manifest_hints import did_you_mean_suffix
from hasys.api.schema.string_formats import check_label
from hasys.config.node_yaml_parser import read_yaml
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused
from hasys.model.terms import standard_answer
from hasys.modules.parameter_types import PARSERS, Value
from hasys.util.install_hints import placeholder

MODULE_FILE, OBJECTS_FILE, TEST_FILE, SCRIPTS_PREFIX = "module.yaml", "objects.yaml", "test.yaml", "scripts/"
BUILTIN_VARIABLES = ("group", "nodes", "here", "module")
"""The variables that every module can use in addition to its parameters: the group's name, its nodes, the first of
those nodes, and the module from which the group was created.
"""
_NAME_PATTERN = re.compile(r"[a-z][a-z0-9-]{0,40}")
_VERSION_PATTERN = re.compile(r"[0-9A-Za-z][0-9A-Za-z.+~-]{0,40}")
_ALLOWED_FIELDS = {
    "module": {
        "name", "version", "title", "about", "needs", "listens", "parameters", "notes", "proven", "include", "prepare",
    },
    "parameter": {"name", "type", "title", "help", "default", "find", "of", "when", "optional", "advanced"},
    "need": {"test", "else", "install", "when"},
    "listener": {"port", "addresses", "setting", "when"},
    "step": {"run", "undo", "undo-if", "when"},
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Parameter:
    """One parameter of a module."""

    name: str
    type: str
    title: Mapping[str, str]
    """The prompt, by language."""
    help: Mapping[str, str] = field(default_factory=dict)
    default: str = ""
    choices: tuple[str, ...] = ()
    """The allowed values of a parameter of type ``choice``."""
    find: tuple[str, ...] = ()
    """A command that prints the value when it runs on the server where the module is being installed."""
    when: Mapping[str, str] = field(default_factory=dict)
    """The values that other parameters must have for this parameter to apply."""
    optional: bool = False
    """Whether the value may be empty."""
    advanced: bool = False
    """Whether the parameter takes its detected or default value without a prompt."""
    module: str = ""
    """The name of the module that defines the parameter."""

    @property
    def standard_name(self) -> str:
        """The name that users read. Answers are stored under ``name``."""
        return standard_answer(self.module, self.name)[0]

    @property
    def standard_choices(self) -> list[str]:
        return [self.standard_value(choice) for choice in self.choices]

    def standard_value(self, value: str) -> str:
        return standard_answer(self.module, self.name, value)[1]

    def describe_condition(self) -> str:
        return ", ".join("=".join(standard_answer(self.module, name, value)) for name, value in self.when.items())

    def parse(self, text: str) -> Value:
        """Parse a value. Raises ``Refused`` with the problem and the expected format."""
        if not text and self.optional:
            return [] if self.type == "list" else ""
        if not text:
            raise Refused(msg("module_parameter.required", "a value is required"))
        if self.type != "choice":
            return PARSERS[self.type](text)
        if text not in self.choices:
            raise Refused(
                msg(
                    "module_parameter.invalid_choice",
                    "{value!r} is not one of {names}",
                    value=text[:40],
                    names=", ".join(self.standard_choices),
                )
            )
        return text


@dataclass(frozen=True, slots=True)
class Requirement:
    """A command that must succeed on every node before anything changes, and the message to show if it fails."""

    test: tuple[str, ...]
    message: str
    when: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Listener:
    """A TCP port at which clients must reach the service through the virtual IP."""

    port: str
    addresses: tuple[str, ...] = ()
    """A command that prints the addresses on which the service is configured to listen, and the files that say so.

    Without it, the sockets of the running service decide.
    """
    setting: str = ""
    """The line of configuration that makes the service reachable."""
    when: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class PrepareStep:
    """A command that runs on every node just before the objects are applied. ``<name>`` stands for a parameter."""

    run: tuple[str, ...]
    when: Mapping[str, str] = field(default_factory=dict)
    undo: tuple[str, ...] = ()
    """The command that reverts the step if the installation fails."""
    undo_if: tuple[str, ...] = ()
    """A command that runs before anything changes. ``undo`` applies only to the nodes on which it succeeds."""


@dataclass(frozen=True, slots=True)
class Module:
    """A parsed module, merged with the parts that it includes."""

    name: str
    version: str
    title: Mapping[str, str]
    about: Mapping[str, str]
    parameters: tuple[Parameter, ...]
    requirements: tuple[Requirement, ...]
    prepare: tuple[PrepareStep, ...]
    notes: Mapping[str, str]
    """The text to show after the installation, by language. It can contain placeholders."""
    proven: bool
    """Whether the hasys project has tested the module with the real software.

    If not, it was written from that software's documentation.
    """
    files: Mapping[str, str]
    """The text of each file, by name."""
    listeners: tuple[Listener, ...] = ()


def is_condition_met(when: Mapping[str, str], values: Mapping[str, str]) -> bool:
    """Return whether the parameter values satisfy a ``when`` condition.

    Alternatives are separated by commas, and ``*`` matches any value that is not empty.
    """
    actual = {name: values.get(name, "") for name in when}
    return all(
        actual[name] in accepted.split(",") or (accepted == "*" and actual[name]) for name, accepted in when.items()
    )


def parse_module(
    files: Mapping[str, str], source: str, find_part: Callable[[str], Module | None] = lambda name: None, *,
    is_part: bool = False,
) -> Module:  # fmt: skip
    """Parse a module from the texts of its files. Raises ``Refused`` with all errors.

    ``source`` names the module in messages. ``find_part`` looks up the modules that it includes, whose parameters and
    objects follow its own. The parameters of a part can depend on those of the module that includes it.
    """
    for name in (MODULE_FILE, OBJECTS_FILE):
        if name not in files:
            raise Refused(
                msg(
                    "module_definition.file_missing",
                    t"{source} is not a module: {name} is missing; 'hasys module new' creates an example",
                )
            )
    try:
        document = read_yaml(files[MODULE_FILE])
    except yaml.YAMLError as e:
        raise Refused(f"{source}/{MODULE_FILE}: {' '.join(str(e).split())}") from None
    parser = _ModuleParser(find_part)
    module = parser.parse_module(document, files, is_part=is_part)
    if parser.errors:
        raise Refused(join_texts("\n", (f"{source}/{MODULE_FILE}: " + fault for fault in parser.errors)))
    return module


class _ModuleParser:
    """Parses ``module.yaml``, collecting all errors in ``errors`` instead of stopping at the first."""

    def __init__(self, find_part: Callable[[str], Module | None]) -> None:
        self.errors: list[str] = []
        self._find_part = find_part

    def parse_module(self, raw: object, files: Mapping[str, str], *, is_part: bool) -> Module:
        fields = self.expect_mapping(raw, "", "module")
        name = self.expect_match(
            fields, "name", _NAME_PATTERN, msg("module_definition.name_format", "lower-case letters, digits and '-'")
        )
        version = self.expect_match(
            fields, "version", _VERSION_PATTERN, msg("module_definition.version_format", 'a version such as "1.0"')
        )
        included = [
            part for key in self.expect_list(fields.get("include", []), "include") if (part := self.load_part(str(key)))
        ]
        parameters = tuple(self.parse_parameters(fields.get("parameters", []), name))
        own = {parameter.name for parameter in parameters}  # these override included parameters
        parameters += tuple(
            inherited for part in included for inherited in part.parameters if inherited.name not in own
        )
        parameters = _order_by_conditions(parameters)
        names = {parameter.name for parameter in parameters}
        listeners = tuple(self.parse_listeners(fields.get("listens", []), names))
        requirements = tuple(self.parse_requirements(fields.get("needs", []), names))
        requirements += tuple(requirement for part in included for requirement in part.requirements)
        steps = tuple(self.parse_prepare_steps(fields.get("prepare", []), names)) + tuple(
            s for part in included for s in part.prepare
        )
        files = {name: text for part in included for name, text in part.files.items()} | dict(files)
        files[OBJECTS_FILE] = "---\n".join([files[OBJECTS_FILE], *(part.files[OBJECTS_FILE] for part in included)])
        for parameter in () if is_part else parameters:
            self.check_condition_parameters(parameter.when, f"parameters: {parameter.name}: when", names)
        title, about, notes = (self.parse_localized(fields, key) for key in ("title", "about", "notes"))
        proven = fields.get("proven") is True
        return Module(name, version, title, about, parameters, requirements, steps, notes, proven, files, listeners)

    def load_part(self, name: str) -> Module | None:
        part = self._find_part(name)
        if part is None:
            self.errors.append(msg("module_definition.unknown_part", t"include: unknown part {name!r}"))
        return part

    def parse_parameters(self, raw: object, module: str) -> Iterator[Parameter]:
        seen: set[str] = set()
        for n, item in enumerate(self.expect_list(raw, "parameters")):
            location = f"parameters[{n}]"
            fields = self.expect_mapping(item, location, "parameter")
            name, kind = str(fields.get("name", "")), str(fields.get("type", "text"))
            location = f"parameters: {name}" if name else location
            if check_label(name) or name in seen or name in BUILTIN_VARIABLES:
                self.errors.append(
                    msg(
                        "module_definition.name_unavailable",
                        t"{location}: name: duplicate, built-in or invalid; choose another",
                    )
                    if name
                    else msg("module_definition.name_missing", t"{location}: name is required")
                )
            seen.add(name)
            choices = tuple(map(str, self.expect_list(fields.get("of", []), f"{location}: of")))
            if kind != "choice" and kind not in PARSERS:
                self.errors.append(
                    msg(
                        "module_definition.unknown_type",
                        "{location}: unknown type {type!r}{advice}",
                        location=location,
                        type=kind[:40],
                        advice=did_you_mean_suffix(kind, (*PARSERS, "choice")),
                    )
                )
                kind = "text"
            if (kind == "choice") != bool(choices):
                self.errors.append(
                    msg(
                        "module_definition.choices_mismatch",
                        t"{location}: 'of' lists the values of a choice; type choice requires it, and other "
                        t"types do not allow it",
                    )
                )
            parameter = Parameter(
                name, kind, self.parse_localized(fields, "title"), self.parse_localized(fields, "help"),
                scalar_to_text(fields.get("default", "")), choices,
                tuple(map(str, self.expect_list(fields.get("find", []), f"{location}: find"))),
                self.parse_condition(fields, location), fields.get("optional") is True, fields.get("advanced") is True,
                module,
            )  # fmt: skip
            if parameter.default:
                try:
                    parameter.parse(parameter.default)
                except Refused as e:
                    self.errors.append(concat(location, ": default: ", e))
            yield parameter

    def parse_requirements(self, raw: object, names: set[str]) -> Iterator[Requirement]:
        for n, item in enumerate(self.expect_list(raw, "needs")):
            location = f"needs[{n}]"
            fields = self.expect_mapping(item, location, "need")
            test = tuple(map(str, self.expect_list(fields.get("test", []), f"{location}: test")))
            packages = tuple(map(str, self.expect_list(fields.get("install", []), f"{location}: install")))
            if not test or not (fields.get("else") or packages):
                self.errors.append(
                    msg(
                        "module_definition.invalid_requirement",
                        "{location}: expected 'test' (a command and its arguments) and 'else' (what to do if it fails)",
                        location=location,
                    )
                )
            when = self.parse_condition(fields, location)
            self.check_condition_parameters(when, f"{location}: when", names)
            yield Requirement(test, _describe_requirement(str(fields.get("else", "")), packages), when)

    def parse_prepare_steps(self, raw: object, names: set[str]) -> Iterator[PrepareStep]:
        for n, item in enumerate(self.expect_list(raw, "prepare")):
            location = f"prepare[{n}]"
            fields = self.expect_mapping(item, location, "step")
            run = tuple(map(str, self.expect_list(fields.get("run", []), f"{location}: run")))
            if not run:
                self.errors.append(
                    msg("module_definition.invalid_step", t"{location}: expected 'run' (a command and its arguments)")
                )
            when = self.parse_condition(fields, location)
            self.check_condition_parameters(when, f"{location}: when", names)
            undo, undo_if = (self.expect_command(fields, name, location) for name in ("undo", "undo-if"))
            yield PrepareStep(run, when, undo, undo_if)

    def parse_listeners(self, raw: object, names: set[str]) -> Iterator[Listener]:
        for n, item in enumerate(self.expect_list(raw, "listens")):
            location = f"listens[{n}]"
            fields = self.expect_mapping(item, location, "listener")
            port = str(fields.get("port", ""))
            if not port.isdecimal() and port not in (f"<{name}>" for name in names):
                self.errors.append(
                    msg(
                        "module_definition.invalid_listener",
                        t"{location}: expected 'port' (a number, or a parameter such as <port>)",
                    )
                )
            when = self.parse_condition(fields, location)
            self.check_condition_parameters(when, f"{location}: when", names)
            addresses = self.expect_command(fields, "addresses", location)
            yield Listener(port, addresses, str(fields.get("setting", "")), when)

    def expect_command(self, fields: Mapping[str, Any], name: str, location: str) -> tuple[str, ...]:
        return tuple(map(str, self.expect_list(fields.get(name, []), f"{location}: {name}")))

    def check_condition_parameters(self, when: Mapping[str, str], location: str, names: set[str]) -> None:
        self.errors += [
            msg("module_definition.unknown_parameter", t"{location}: unknown parameter {name!r}")
            for name in when
            if name not in names
        ]

    def expect_mapping(self, raw: object, location: str, section: str) -> Mapping[str, Any]:
        if not isinstance(raw, dict):
            self.errors.append(
                msg(
                    "module_definition.expected_mapping",
                    "{prefix}expected a mapping",
                    prefix=location + ": " if location else "",
                )
            )
            return {}
        for name in raw:
            if name not in _ALLOWED_FIELDS[section]:
                suggestion = did_you_mean_suffix(str(name), _ALLOWED_FIELDS[section])
                self.errors.append(
                    msg(
                        "module_definition.unknown_field",
                        "{prefix}unknown field {name!r}{advice}",
                        prefix=location + ": " if location else "",
                        name=str(name)[:40],
                        advice=suggestion,
                    )
                )
        return raw

    def expect_list(self, raw: object, location: str) -> list[Any]:
        if not isinstance(raw, list):
            self.errors.append(msg("module_definition.expected_list", t"{location}: expected a list"))
            return []
        return raw

    def expect_match(self, fields: Mapping[str, Any], name: str, pattern: re.Pattern[str], example: str) -> str:
        text = str(fields.get(name, ""))
        if not pattern.fullmatch(text):
            self.errors.append(
                msg(
                    "module_definition.invalid_format",
                    "{name}: invalid value {value!r}; expected {example}",
                    name=name,
                    value=text[:40],
                    example=example,
                )
            )
        return text

    def parse_condition(self, fields: Mapping[str, Any], location: str) -> dict[str, str]:
        raw = fields.get("when", {})
        if not isinstance(raw, dict):
            self.errors.append(
                msg(
                    "module_definition.invalid_condition",
                    t"{location}: when: expected a mapping of parameter names to values",
                )
            )
            return {}
        return {str(name): scalar_to_text(value) for name, value in raw.items()}

    def parse_localized(self, fields: Mapping[str, Any], name: str) -> dict[str, str]:
        """Return a field's text by language. A plain string counts as English."""
        raw = fields.get(name, "")
        return {str(k): str(v) for k, v in raw.items()} if isinstance(raw, dict) else {"en": str(raw)} if raw else {}


def _describe_requirement(advice: str, packages: tuple[str, ...]) -> str:
    """Return the message for a requirement that is not met. The node that fails it decides the install command."""
    if not packages:
        return advice
    command = placeholder(*packages)
    if advice:
        return f"{advice}: {command}"
    return msg("module_install.package_missing", t"a required program or service is missing; run '{command}'")


def _order_by_conditions(parameters: tuple[Parameter, ...]) -> tuple[Parameter, ...]:
    """Move each parameter behind those that its condition names, which can come from an included part."""
    ordered: list[Parameter] = []
    pending = list(parameters)
    while pending:
        known = {parameter.name for parameter in ordered}
        ordered.append(next((item for item in pending if item.when.keys() <= known), pending[0]))
        pending.remove(ordered[-1])
    return tuple(ordered)


def scalar_to_text(value: object) -> str:
    """Return a YAML scalar as a user would type it."""
    return {True: "yes", False: "no"}[value] if isinstance(value, bool) else str(value)
