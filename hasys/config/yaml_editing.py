"""Change the values in a YAML file, and keep its comments and the layout of everything else."""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

import yaml

from hasys.config.node_yaml_parser import read_yaml

_Edit = tuple[int, int, str]
"""The start and the end of a part of the text, and its replacement."""


def edit_yaml(text: str, desired: Mapping[str, Any]) -> str:
    """Return ``text``, which must hold a mapping, with the content ``desired``."""
    result = text = text if text.endswith("\n") else text + "\n"
    root, editor = yaml.compose(text, yaml.SafeLoader), _Editor(text)
    if root is not None and _is_block_mapping(root):
        for start, end, replacement in reversed(list(editor.edit(root, read_yaml(text), desired))):
            result = result[:start] + replacement + result[end:]
    with suppress(yaml.YAMLError):
        if read_yaml(result) == desired:
            return result
    # The layout is unusual, such as JSON.
    return editor.comments(0, len(text), "") + yaml.safe_dump(dict(desired), sort_keys=False, allow_unicode=True)


class _Editor:
    def __init__(self, text: str) -> None:
        self._text = masked = text
        for token in yaml.scan(text, yaml.SafeLoader):
            assert token.start_mark is not None
            assert token.end_mark is not None
            start, end = token.start_mark.index, token.end_mark.index
            masked = masked[:start] + " " * (end - start) + masked[end:]
        self._between_tokens = masked

    def comments(self, start: int, end: int, indent: str) -> str:
        return "".join(f"{indent}{line}\n" for line in re.findall("#.*", self._between_tokens[start:end]))

    def edit(self, node: yaml.Node, old: Mapping[str, Any], new: Mapping[str, Any]) -> Iterator[_Edit]:
        """Yield the edits of a block mapping, in the order of the text."""
        indent = " " * node.start_mark.column
        for key, value in node.value:
            name, start, end = key.value, key.start_mark.index - len(indent), _end_of(value)
            if name not in new:
                yield start, self._line_end(end), self.comments(start, self._line_end(end), indent)
            elif new[name] == old.get(name):
                continue
            elif _is_block_mapping(value) and all(
                isinstance(each.get(name), dict) and each[name] for each in (old, new)
            ):
                yield from self.edit(value, old[name], new[name])
            else:
                yield start, end, self.comments(start, end, indent) + indent + _render(name, new[name])
        end = self._line_end(_end_of(node))
        yield end, end, "".join(f"{indent}{_render(name, new[name])}\n" for name in new if name not in old)

    def _line_end(self, index: int) -> int:
        return self._text.index("\n", index - 1) + 1


def _is_block_mapping(node: yaml.Node) -> bool:
    return isinstance(node, yaml.MappingNode) and not node.flow_style


def _end_of(node: yaml.Node) -> int:
    while isinstance(node, yaml.CollectionNode) and not node.flow_style:  # A block ends only at the next token.
        node = node.value[-1][1] if isinstance(node, yaml.MappingNode) else node.value[-1]
    return int(node.end_mark.index)


def _render(key: str, value: Any) -> str:
    text = yaml.safe_dump({key: value}, default_flow_style=True, sort_keys=False, allow_unicode=True, width=1 << 30)
    return text.strip()[1:-1]
