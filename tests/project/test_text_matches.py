"""Check that no code outside hasys/model/compat.py decides anything from the wording of a message.

The search finds comparisons, string methods and regular expressions that involve several words, written in place or in
a module-level constant. It cannot see a text that reaches the comparison through a variable.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

import hasys

PACKAGE = Path(hasys.__file__).parent
STRING_METHODS = frozenset({
    "startswith", "endswith", "removeprefix", "removesuffix", "partition", "rpartition", "split", "rsplit", "replace",
    "find", "rfind", "index", "count",
})  # fmt: skip
LISTED_CHARS = 60
"""The length to which the entries of the following lists are cut."""
TOKENS = frozenset({
    "the client certificate names no role of hasys", "name: mirror", "proven: true\n", "split brain",
    "the file is set aside first", "the disk answers", "disk: ", 'comment "(hasys origin [^"]*)"', " via ", " GROUP",
    " NODE", "the manager did not observe the cluster", 'name="root" content=""', "hasys manager join",
    "# Written by hasys \\((\\w+)\\).*\\n", "# plan: ", "hasys drill ", "it drains", "not used here",
    'prefix "hasys"', "# hasys starts and stops this cluster", "# previous mode: manual\n", "hasys slots: ",
    "^# hasys (?:clients )?begin.*?^# hasys (?:clients )?ends?$|^",
    " the group {} decides ",
    "hasys leaves: ", '{"processes": true}', "it is brought up to date", "hasys: ",
})  # fmt: skip
"""Strings with a fixed form. tests/compatibility/test_tokens.py pins those that are stored or sent."""
FOREIGN_TEXT = frozenset({
    "PRIVATE KEY-----",
    "diversion ", "installed ",
    "Error: ", "No such file or directory", "^\\s*chain in_(\\S+) \\{", "elements = {", "scope global",
    ' "(?:[^"\\\\]|\\\\.)*"?                                      # a', "Failed to", "No such resource", "Cancel ",
    "connection {", "error|fatal|emerg|panic|fail|cannot|can't|could not|unable|d",
    "\\b(starting( up)?|recovering|activating)\\W*$|the database sy", "model name", "0+0 records in", " ALLOW ",
    "Status: active", "^.*\\bdrbd.*: (Split-Brain detected but unresolved|Unrelated ",
    "BADTIME|clocks are unsynchronized", "could not be validated|Couldn't verify",
    "timed out|connection refused|unreachable", "update failed: (\\w+)", "update failed: [NY]XRRSET", "in production",
    "in crash recovery", "error in WAL record at ([0-9A-F]+/[0-9A-F]+)|could not find ",
    "need to copy|kB \\(\\d+%\\) copied", "Time of latest checkpoint", " (deleted)", ": logger", "-----BEGIN CERT",
    " walsender ", " walsender {} ", ": archiver", "postgres: ", "shut down", "shut down in recovery",
    "shutting down", "waiting for [0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})", "See ", "Command '",
    "MMP: device currently active", "already mounted or mount point busy", "auth: revision in header is old",
    "etcdserver: mvcc: database space exceeded", "etcdserver: no leader", "etcdserver: not capable",
    "etcdserver: revision of auth store is old", "etcdserver: rpc not supported for learner",
    "etcdserver: too many requests", "failed to connect to all addresses", "required revision has been compacted",
    "-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----",
})  # fmt: skip
"""Parts of the output, files and errors of other programs."""
ANY_WORDING = frozenset({
    "(?:exit status \\d+(?: \\([^)]*\\))?|killed by (?:signal )?\\w+)",
})  # fmt: skip
"""Matches that affect only the presentation."""


def phrases(node: ast.expr, constants: Mapping[str, set[str]]) -> set[str]:
    """Return the texts of an expression that contain a word and a space. An interpolated value appears as ``{}``."""
    match node:
        case ast.Constant(str(text)):
            return {text} if " " in text and re.search("[A-Za-z]{2}", text) else set()
        case ast.JoinedStr(parts):
            text = "".join(str(part.value) if isinstance(part, ast.Constant) else "{}" for part in parts)
            values = [part.value for part in parts if isinstance(part, ast.FormattedValue)]
            return {phrase for part in (ast.Constant(text), *values) for phrase in phrases(part, constants)}
        case ast.Call(ast.Name("frozenset"), items) | ast.Tuple(items) | ast.List(items) | ast.Set(items):
            return {phrase for item in items for phrase in phrases(item, constants)}
        case ast.BinOp(left, _, right):
            return phrases(left, constants) | phrases(right, constants)
        case ast.Name() | ast.Attribute():
            return constants.get(ast.unparse(node), set())
    return set()


def matched_phrases(tree: ast.Module, constants: Mapping[str, set[str]]) -> Iterator[tuple[int, str]]:
    """Yield the line and the text of each phrase that the module compares or searches for."""
    for node in ast.walk(tree):
        match node:
            case ast.Compare(left, _, others):
                found = phrases(ast.Tuple([left, *others]), constants)
            case ast.MatchValue(value):
                found = phrases(value, constants)
            case ast.Call(ast.Attribute(ast.Name("re")), [pattern, *_]):
                found = {text for text in phrases(pattern, constants) if re.search("[a-z]{2} [a-z]{2}", text)}
            case ast.Call(ast.Attribute(_, method), [argument, *_]) if method in STRING_METHODS:
                found = phrases(argument, constants)
            case _:
                continue
        yield from ((node.lineno, text) for text in found)


def module_constants(tree: ast.Module) -> dict[str, set[str]]:
    """Return the phrases in each constant of a module."""
    constants: dict[str, set[str]] = {}
    for node in tree.body:
        match node:
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, ast.expr() as value):
                constants[name] = phrases(value, constants)
    return constants


def imported_constants(tree: ast.Module, by_module: Mapping[str, Mapping[str, set[str]]]) -> dict[str, set[str]]:
    """Return the constants that a module imports, directly or as attributes of another module."""
    constants: dict[str, set[str]] = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            for alias in node.names:
                name = alias.asname or alias.name
                attributes = by_module.get(f"{node.module}.{alias.name}", {})
                constants |= {f"{name}.{attribute}": texts for attribute, texts in attributes.items()}
                constants[name] = by_module.get(str(node.module), {}).get(alias.name, set())
    return constants


def test_only_compat_matches_messages() -> None:
    trees = {
        ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts): ast.parse(path.read_text("utf-8"))
        for path in PACKAGE.rglob("*.py")
        if "_pb2" not in path.name
    }
    by_module = {module: module_constants(tree) for module, tree in trees.items()}
    found = {
        text[:LISTED_CHARS]: f"{module}:{line}"
        for module, tree in trees.items()
        if module != "hasys.model.compat"
        for line, text in matched_phrases(tree, imported_constants(tree, by_module) | by_module[module])
    }
    allowed = TOKENS | FOREIGN_TEXT | ANY_WORDING
    unlisted = {text: location for text, location in found.items() if text not in allowed}
    assert unlisted == {}, "use a typed value or a code: see 'Decisions and wording' in docs/development/README.md"
    assert allowed - found.keys() == set(), "remove the entries that are no longer matched"


@pytest.mark.parametrize(
    "source",
    [
        'text.startswith("it is down")',
        'text.endswith((".", "is down"))',
        '"is down" in text',
        'f"{node} is down" == text',
        'DOWN = "is down"\ntext.partition(DOWN)',
        're.search(r"(\\w+) is down", text)',
    ],
)
def test_search_finds_a_match_on_wording(source: str) -> None:
    tree = ast.parse(source)
    assert list(matched_phrases(tree, module_constants(tree)))
