"""Substitute parameter values into the object templates of a module.

The following placeholders can appear in a YAML value:

- ``<name>`` is the value of a parameter. In quotes, it is that value as a string.
- ``<file:check.sh>`` is the text of a script.
- ``<escaped:name>`` is the value as systemd escapes it in the names of units and cgroups.

An object with a ``when`` field is included only if the parameters have the given values. An object that is left
out is also removed from the ``after`` lists of the others. A block directly below ``spec`` can have such a field too.

Substitution works on the source text, so the manifest keeps the author's comments and order. A value never expands to
more than one YAML value, whatever the user entered.
"""

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NoReturn

import yaml

from hasys.api.schema.manifest_hints import did_you_mean_suffix
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.modules.definition import BUILTIN_VARIABLES, OBJECTS_FILE, SCRIPTS_PREFIX, Module, is_condition_met

_PLACEHOLDER = re.compile(r"<((?:escaped:)?[a-z][a-z0-9-]*|file:[\w.-]+)>")
_NEEDS_ESCAPE = re.compile(rb"[^A-Za-z0-9:_.]|^\.")
"""The characters that systemd.unit(5) escapes in a component of a unit name."""
_DOCUMENT_SEPARATOR = re.compile(r"^---[ \t]*(?:#.*)?\n", re.MULTILINE)


def render_manifest(module: Module, answers: Mapping[str, str], group: str, nodes: Sequence[str]) -> str:
    """Return the manifest for ``hasys apply``. ``answers`` must be complete and valid. Raises ``Refused``."""
    values: dict[str, Any] = {
        parameter.name: parameter.parse(answers[parameter.name])
        for parameter in module.parameters
        if parameter.name in answers
    }
    priorities = [{"name": node, "priority": 100 - 10 * n} for n, node in enumerate(nodes)]
    origin = {"name": module.name, "version": module.version, "answers": dict(answers)}
    values |= {"group": group, "nodes": priorities, "here": nodes[0], "module": origin}
    return "---\n".join(_render_objects(module, values, answers))


def substitute_placeholders(text: str, values: Mapping[str, str]) -> str:
    """Replace the placeholders in a message or a command argument. Unknown placeholders are left as they are."""
    return _PLACEHOLDER.sub(lambda match: values.get(match[1], match[0]), text)


def render_post_install_notes(module: Module, answers: Mapping[str, str], group: str) -> dict[str, str]:
    """Return the notes to show after the installation, by language."""
    return {
        language: substitute_placeholders(text, display_values(module, answers, group))
        for language, text in module.notes.items()
    }


def render_command(module: Module, argv: Sequence[str], values: Mapping[str, str]) -> str:
    """Return a command of ``module.yaml`` as a shell line, with the values and the scripts substituted."""
    scripts = {
        f"file:{name.removeprefix(SCRIPTS_PREFIX)}": text
        for name, text in module.files.items()
        if name.startswith(SCRIPTS_PREFIX)
    }
    return shlex.join(substitute_placeholders(argument, {**values, **scripts}) for argument in argv)


def parameters_used(module: Module, argv: Sequence[str]) -> set[str]:
    """Return the names of the parameters whose placeholders occur in a command."""
    names = {name for argument in argv for name in _PLACEHOLDER.findall(argument)}
    return names & {parameter.name for parameter in module.parameters}


def possible_objects(module: Module, group: str) -> set[tuple[str, str]]:
    """Return the kind and name of every object that the module can create, whatever the conditions are."""
    return {template.identity(node) for template, node in _parse_templates(module, {"group": group})}


def display_values(module: Module, answers: Mapping[str, str], group: str) -> dict[str, str]:
    """Return the group name and the parameter values as clients use them: addresses have no prefix length."""
    addresses = {parameter.name for parameter in module.parameters if parameter.type == "address"}
    return {"group": group} | {n: text.partition("/")[0] if n in addresses else text for n, text in answers.items()}


def needs_new_volume(answers: Mapping[str, str]) -> bool:
    """Return whether a volume must be created for the data, because the device is still a plain disk.

    The parameters involved are those of the library's ``parts/storage``.
    """
    return answers.get("data") == "volume" and not answers["device"].startswith("/dev/drbd")


def systemd_escape(text: str) -> str:
    """Escape ``text`` as ``systemd-escape`` does."""
    return _NEEDS_ESCAPE.sub(
        lambda match: b"-" if match[0] == b"/" else b"\\x%02x" % match[0][0], text.encode()
    ).decode()


def _parse_templates(module: Module, values: Mapping[str, Any]) -> Iterator[tuple[_ObjectTemplate, yaml.MappingNode]]:
    line = 0
    for text in _DOCUMENT_SEPARATOR.split(module.files[OBJECTS_FILE]):
        template = _ObjectTemplate(module, text, line, values)
        line += text.count("\n") + 1
        if (node := template.parse()) is not None:
            yield template, node


def _render_objects(module: Module, values: Mapping[str, Any], answers: Mapping[str, str]) -> Iterator[str]:
    included, omitted = [], set()
    for template, node in _parse_templates(module, values):
        condition = template.pop_template_field(node, "when")
        if condition is None or is_condition_met(condition, answers):
            included.append((template, node))
        else:
            omitted.add(template.identity(node)[1])
    omitted -= {template.identity(node)[1] for template, node in included}
    for template, node in included:
        template.select_blocks(node, answers)
        template.drop_dependencies(node, omitted)
        template.substitute_values(node)
        yield template.render()


def _find_field(node: yaml.Node | None, *path: str) -> yaml.Node | None:
    """Return the node at a path of mapping keys, or None."""
    for name in path:
        pairs = node.value if isinstance(node, yaml.MappingNode) else ()
        node = next((value for key, value in pairs if key.value == name), None)
    return node


class _ObjectTemplate:
    """One YAML document of the template, and the edits to apply to its text."""

    def __init__(self, module: Module, text: str, first_line: int, values: Mapping[str, Any]) -> None:
        self._module, self._text, self._first_line, self._values = module, text, first_line, values
        self._edits: list[tuple[int, int, str]] = []

    def parse(self) -> yaml.MappingNode | None:
        """Return the document's root node, or None if the document contains only comments."""
        try:
            node = yaml.compose(self._text, Loader=yaml.SafeLoader)
        except yaml.MarkedYAMLError as e:
            mark = e.problem_mark or e.context_mark
            return self.raise_error_at_line(
                mark.line if mark else 0, e.problem or msg("module_template.invalid_yaml", "invalid YAML")
            )
        except (yaml.YAMLError, RecursionError) as e:
            return self.raise_error_at_line(0, str(e))
        if node is not None and not isinstance(node, yaml.MappingNode):
            self.raise_error_at_line(node.start_mark.line, msg("module_template.expected_object", "expected an object"))
        return node

    def render(self) -> str:
        parts, position = [], 0
        for start, end, replacement in sorted(self._edits):
            parts += [self._text[position:start], replacement]
            position = end
        return "".join([*parts, self._text[position:]])

    def pop_template_field(self, node: yaml.MappingNode, name: str) -> dict[str, str] | None:
        """Remove a top-level field that belongs to the template and not to the object, and return its value."""
        for key, value in node.value:
            if key.value == name:
                if not isinstance(value, yaml.MappingNode) or node.flow_style:
                    self.raise_error_at_line(
                        value.start_mark.line,
                        msg(
                            "module_template.condition_format",
                            "{name}: must be on its own line, as in {name}: {example}",
                            name=name,
                            example="{parameter: value}",
                        ),
                    )
                line_start = self._text.rfind("\n", 0, key.start_mark.index) + 1
                self._edits.append(
                    (line_start, self._text.find("\n", value.end_mark.index - 1) + 1 or len(self._text), "")
                )
                condition = {str(k.value): str(v.value) for k, v in value.value}
                unknown = condition.keys() - {parameter.name for parameter in self._module.parameters}
                if unknown:
                    self.raise_error_at_line(
                        value.start_mark.line,
                        msg(
                            "module_template.unknown_condition_parameter",
                            "{name}: unknown parameter {parameter!r}",
                            name=name,
                            parameter=min(unknown),
                        ),
                    )
                return condition
        return None

    def select_blocks(self, node: yaml.MappingNode, answers: Mapping[str, str]) -> None:
        """Remove the blocks of the object's ``spec`` whose conditions do not hold."""
        spec = _find_field(node, "spec")
        if not isinstance(spec, yaml.MappingNode):
            return
        for key, block in list(spec.value):
            if not isinstance(_find_field(block, "when"), yaml.MappingNode):  # An environment variable is text.
                continue
            if not is_condition_met(self.pop_template_field(block, "when") or {}, answers):
                start, end = (self._text.rfind("\n", 0, mark.index) + 1 for mark in (key.start_mark, block.end_mark))
                self._edits[-1] = start, block.end_mark.index if block.end_mark.index == len(self._text) else end, ""
                spec.value.remove((key, block))

    def identity(self, node: yaml.MappingNode) -> tuple[str, str]:
        """Return the object's kind and name."""
        return self._text_of(_find_field(node, "kind")), self._text_of(_find_field(node, "metadata", "name"))

    def drop_dependencies(self, node: yaml.MappingNode, names: set[str]) -> None:
        """Remove ``names`` from the object's ``after`` list."""
        after = _find_field(node, "spec", "after")
        if not isinstance(after, yaml.SequenceNode) or names.isdisjoint(map(self._text_of, after.value)):
            return
        remaining = _to_flow_yaml([name for name in map(self._text_of, after.value) if name not in names])
        if after.flow_style:
            self._edits.append((after.start_mark.index, after.end_mark.index, remaining))
        else:  # The dashes of a block list may be in the column of its key, but a flow list must be indented.
            self._edits.append((after.start_mark.index, after.value[-1].end_mark.index, f"  {remaining}"))
        after.value = []

    def _text_of(self, node: yaml.Node | None) -> str:
        return str(self._scalar_value(node)) if isinstance(node, yaml.ScalarNode) else ""

    def substitute_values(self, node: yaml.Node) -> None:
        if isinstance(node, yaml.ScalarNode):
            if _PLACEHOLDER.search(node.value):
                newline = "\n" if node.style in ("|", ">") else ""
                self._edits.append(
                    (node.start_mark.index, node.end_mark.index, _to_flow_yaml(self._scalar_value(node)) + newline)
                )
            return
        for child in node.value:
            for item in child if isinstance(child, tuple) else (child,):
                self.substitute_values(item)

    def _scalar_value(self, node: yaml.ScalarNode) -> object:
        full_match = _PLACEHOLDER.fullmatch(node.value)
        if full_match:
            value = self._resolve_placeholder(node, full_match[1])
            return str(value) if node.style in ("'", '"') else value
        return _PLACEHOLDER.sub(lambda match: str(self._resolve_placeholder(node, match[1])), node.value)

    def _resolve_placeholder(self, node: yaml.ScalarNode, name: str) -> object:
        if name.startswith("file:"):
            script = self._module.files.get(SCRIPTS_PREFIX + name.removeprefix("file:"))
            if script is None:
                self.raise_error_at_line(
                    node.start_mark.line,
                    msg(
                        "module_template.script_missing",
                        "<{name}>: {directory}{file} does not exist",
                        name=name,
                        directory=SCRIPTS_PREFIX,
                        file=name.removeprefix("file:"),
                    ),
                )
            return script
        if name.startswith("escaped:"):
            return systemd_escape(str(self._resolve_placeholder(node, name.removeprefix("escaped:"))))
        if name in self._values:
            return self._values[name]
        names = [*BUILTIN_VARIABLES, *(parameter.name for parameter in self._module.parameters)]
        if name in names:
            return ""  # the parameter's condition does not hold
        return self.raise_error_at_line(
            node.start_mark.line,
            msg(
                "module_template.unknown_parameter",
                "unknown parameter <{name}>{advice}",
                name=name,
                advice=did_you_mean_suffix(name, names),
            ),
        )

    def raise_error_at_line(self, line: int, reason: str) -> NoReturn:
        if "\n" in reason:  # The errors of the YAML parser span several lines.
            reason = " ".join(reason.split())
        raise Refused(f"{self._module.name}/{OBJECTS_FILE}:{self._first_line + line + 1}: " + reason)


def _to_flow_yaml(value: object) -> str:
    """Return ``value`` as YAML that is valid anywhere, including inside a flow sequence."""
    text = yaml.safe_dump([value], default_flow_style=True, width=1 << 30, allow_unicode=True, sort_keys=False)
    return text.strip()[1:-1]
