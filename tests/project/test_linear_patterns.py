"""Check that the regular expressions which read the files of users and applications take linear time.

``re`` keeps the interpreter lock until a call returns, so a slow pattern stops the agent even in a thread.
"""

import ast
import importlib
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.backtracking import find_slow_text

READERS = (
    "comparison/**/*.py", "features/migration/**/*.py", "features/protect/steps/**/*.py",
    "model/crontab.py", "model/scheduled_jobs.py", "model/secret_patterns.py", "model/shell_variables.py",
    "node/doctor/network_configuration.py", "node/doctor/replication_port_lookup.py",
    "ocf/secrets.py", "resources/ocf_promotable/redis.py", "resources/postgresql/backup/own_command.py",
    "resources/postgresql/configuration/*.py",
    "resources/postgresql/distribution_unit.py", "resources/postgresql/environment_file.py",
    "resources/postgresql/local_instance_discovery.py", "resources/postgresql/settings.py",
    "resources/scheduled_jobs/*.py", "resources/systemd_unit/upgrades/packages.py",
)  # fmt: skip
_METHODS = "match|fullmatch|search|sub|subn|findall|finditer|split"
_CALL = re.compile(rf"\bre\.(compile|{_METHODS})\(")


def _evaluate(node: ast.expr, names: dict[str, object]) -> object:
    """Return the value of an expression. A part that is known only at run time becomes a word."""
    if isinstance(node, ast.JoinedStr):
        return "".join(str(_evaluate(part, names)) for part in node.values)
    if isinstance(node, ast.FormattedValue):
        return _evaluate(node.value, names)
    try:
        return eval(ast.unparse(node), dict(names))
    except NameError:
        return "word"


def list_patterns(path: Path) -> Iterator[tuple[int, re.Pattern[str], str]]:
    """Yield the line of each pattern in a module, the pattern, and each method with which it is used."""
    module = ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
    names = vars(importlib.import_module(module))
    text = path.read_text("utf-8")
    for statement in ast.parse(text).body:
        nodes = list(ast.walk(statement))
        targets = {node.value: ast.unparse(node.targets[0]) for node in nodes if isinstance(node, ast.Assign)}
        for node in nodes:
            if isinstance(node, ast.Call) and (call := _CALL.fullmatch(f"{ast.unparse(node.func)}(")):
                source = _evaluate(node.args[0], names)
                options = (_evaluate(item, names) for item in (*node.args[1:], *(k.value for k in node.keywords)))
                flags = sum(option for option in options if isinstance(option, re.RegexFlag))
                pattern = re.compile(source.decode("latin-1") if isinstance(source, bytes) else str(source), flags)
                scope = text if isinstance(statement, ast.Assign) else ast.unparse(statement)
                uses = (re.findall(rf"\b{name}\.({_METHODS})\b", scope) for name in (targets.get(node), "pattern"))
                methods = next(filter(None, uses), ["search"]) if call[1] == "compile" else [call[1]]
                yield from ((node.lineno, pattern, method) for method in sorted(set(methods)))


@pytest.fixture(autouse=True)
def deep_recursion() -> Iterator[None]:
    """The model recurses for each character that it matches."""
    limit = sys.getrecursionlimit()
    sys.setrecursionlimit(20_000)
    yield
    sys.setrecursionlimit(limit)


@pytest.mark.parametrize("files", READERS)
def test_patterns_take_linear_time(files: str) -> None:
    paths = [path for path in sorted((ROOT / "hasys").glob(files)) if _CALL.search(path.read_text("utf-8"))]
    slow = [
        f"{path.relative_to(ROOT)}:{line}: {method} of {text[0]!r} + {text[1]!r} * n"
        for path in paths
        for line, pattern, method in list_patterns(path)
        if (text := find_slow_text(pattern, method))
    ]
    assert paths
    assert not slow, "\n".join(("see 'Text that users write' in docs/development/README.md", *slow))


@pytest.mark.parametrize(
    ("method", "slow", "linear"),
    [
        ("findall", r"(?m)^\s*key", r"(?m)^[ \t]*key"),
        ("findall", r"\((\w+)(?=(.*))", r"\((\w+)(.*)"),
        ("search", r"\w+=", r"\b\w+="),
        ("search", r"curl.*http", r"(?m)^(?>.*?curl).*http"),
        ("search", r"key\w*=", r"key\w{0,255}="),
        ("sub", r"<!--.*?-->", r"<!--.*?(-->|$)"),
        ("fullmatch", r"a\s*=?\s*b", r"a\s*+=?\s*b"),
        ("fullmatch", r"(\w+ ?)+", r"\w+( \w+)*"),
    ],
)
def test_model_tells_slow_patterns_from_linear_ones(method: str, slow: str, linear: str) -> None:
    assert find_slow_text(re.compile(slow), method)
    assert not find_slow_text(re.compile(linear), method)
