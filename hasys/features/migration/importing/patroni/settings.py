"""Read Patroni's YAML into a flat list of settings, and track which of them have been translated.

Patroni accepts all of YAML 1.1, including aliases, so the stricter parser of manifests cannot be used. A value is never
put into a message, because any value may be a password.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

import yaml

from hasys.api.schema.yaml_tree import stray_character_hint
from hasys.features.migration.importing.result import too_many_entries_error
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

Key = tuple[str, ...]
MAX_VALUES = 20_000
"""The limit on the number of values after aliases are expanded."""
MAX_KEYS = 2000
"""The limit on the number of keys in a file. Patroni and PostgreSQL together have about 600 settings."""
_MAX_DEPTH = 20
_MERGE_TAG, _NULL_TAG = "tag:yaml.org,2002:merge", "tag:yaml.org,2002:null"
_TEMPLATE = re.compile(r"^[^#\n]*(\{\{|\{%|<%)", re.MULTILINE)
_PRINTABLE_KEY = re.compile(r"[\w.-]{0,64}")


@dataclass(frozen=True, slots=True)
class Setting:
    """A scalar or a list. The ``value`` of a list is None."""

    key: Key
    first_line: int
    last_line: int
    value: str | None


class _ShallowLoader(yaml.SafeLoader):
    """A loader that limits the number of keys, and the nesting of brackets, for which PyYAML needs quadratic time."""

    _key_count = 0

    def fetch_value(self) -> None:
        self._key_count += 1
        if self._key_count > MAX_KEYS:
            raise too_many_entries_error(MAX_KEYS)
        super().fetch_value()

    def fetch_flow_collection_start(self, token_class: type) -> None:
        if self.flow_level >= _MAX_DEPTH:
            raise yaml.MarkedYAMLError(problem_mark=self.get_mark())
        super().fetch_flow_collection_start(token_class)


class Settings:
    """The settings of one file that have not been translated or reported yet."""

    def __init__(self, settings: dict[Key, Setting], source: str = "") -> None:
        self._settings = settings
        self._source = source

    @classmethod
    def parse(cls, text: str, source: str = "") -> Settings:
        """Parse a file, which ``source`` identifies in messages. Raise ``Refused`` unless it is a YAML mapping."""
        try:
            root = yaml.compose(text, Loader=_ShallowLoader)
            if not isinstance(root, yaml.MappingNode):
                raise Refused(msg("import_patroni.not_a_mapping", "the file has no settings of Patroni"))
            return cls(_Flattener().flatten(root), source)
        except (yaml.YAMLError, RecursionError, ValueError) as error:
            if match := _TEMPLATE.search(text):
                raise _template_error(text.count("\n", 0, match.end()) + 1) from None
            mark = getattr(error, "problem_mark", None)
            line = mark.line if mark else 0
            raise Refused(
                msg(
                    "import_patroni.invalid_yaml",
                    "line {line} is not valid YAML, so Patroni cannot read the file either{hint}",
                    line=line + 1,
                    hint=stray_character_hint(text, line),
                )
            ) from None

    def has(self, *prefix: str) -> bool:
        """Return whether any remaining setting is at or below the key."""
        return any(key[: len(prefix)] == prefix for key in self._settings)

    def get(self, *key: str) -> Setting | None:
        return self._settings.get(key)

    def text(self, *key: str) -> str:
        """Return the value of a scalar without consuming it, or ""."""
        setting = self.get(*key)
        return (setting.value or "") if setting else ""

    def pop(self, *key: str) -> Setting | None:
        return self._settings.pop(key, None)

    def pop_all(self, *prefix: str) -> list[Setting]:
        """Remove and return the settings at or below the key."""
        return [self._settings.pop(key) for key in list(self._settings) if key[: len(prefix)] == prefix]

    def pop_section(self, *prefix: str) -> Settings:
        """Remove the settings below the key, and return them with keys that are relative to it."""
        return Settings({setting.key[len(prefix) :]: setting for setting in self.pop_all(*prefix)}, self._source)

    def __iter__(self) -> Iterator[Key]:
        return iter(list(self._settings))

    def locate(self, settings: list[Setting], omitted_levels: int = 0) -> str:
        """Return the lines and the key of the settings, without the last levels of the first one's key."""
        first, last = min(item.first_line for item in settings), max(item.last_line for item in settings)
        key = settings[0].key[: len(settings[0].key) - omitted_levels]
        # In "{password:secret}", YAML reads the password as a part of the key.
        name = ".".join(match[0] for part in key if (match := _PRINTABLE_KEY.match(part)))
        lines = str(first) if first == last else f"{first}-{last}"
        return msg("importer.text_at_line", "line {line}: {text}", line=lines, text=self._source + name)


def _template_error(line: int) -> Refused:
    return Refused(
        msg(
            "import_patroni.template",
            t"line {line} has a placeholder of a template; import the file that the template produces on a server",
        )
    )


class _Flattener:
    """Converts a YAML mapping to settings, at a cost that aliases cannot multiply beyond ``MAX_VALUES``."""

    def __init__(self) -> None:
        self._count = 0

    def flatten(self, node: yaml.MappingNode, prefix: Key = ()) -> dict[Key, Setting]:
        settings: dict[Key, Setting] = {}
        for name, (key_node, value) in self._entries(node, len(prefix)).items():
            key, line = (*prefix, name), key_node.start_mark.line + 1
            if isinstance(value, yaml.MappingNode):
                settings |= self.flatten(value, key)
            elif isinstance(value, yaml.SequenceNode):
                last = max([line, *(item.start_mark.line + 1 for item in value.value)])
                settings[key] = Setting(key, line, last, None)
            elif value.tag != _NULL_TAG:
                settings[key] = Setting(key, line, line, value.value)
            elif prefix[-1:] == ("slots",):  # A slot without options is a physical slot.
                settings[key] = Setting(key, line, line, "")
        return settings

    def _entries(self, node: yaml.Node, depth: int) -> dict[str, tuple[yaml.Node, yaml.Node]]:
        """Return the entries of a mapping as PyYAML resolves them: merged ones first, and the last duplicate wins."""
        if depth > _MAX_DEPTH or not isinstance(node, yaml.MappingNode):
            raise ValueError("not a mapping of limited depth")
        merged: dict[str, tuple[yaml.Node, yaml.Node]] = {}
        own = {}
        for key, value in node.value:
            self._count += 1
            if self._count > MAX_VALUES:
                raise ValueError("too many values")
            if not isinstance(key, yaml.ScalarNode):  # YAML reads "{{ name }}" as a mapping whose key is a mapping.
                raise yaml.MarkedYAMLError(problem_mark=key.start_mark)
            if key.tag == _MERGE_TAG:
                for parent in reversed(value.value) if isinstance(value, yaml.SequenceNode) else [value]:
                    self._count += 1
                    merged |= self._entries(parent, depth + 1)
            else:
                own[key.value] = (key, value)
        return merged | own
