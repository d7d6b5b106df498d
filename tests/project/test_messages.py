"""Tests that every message has a valid code and template, and a Korean translation that follows the rules."""

import ast
import io
import re
from collections import defaultdict
from gettext import GNUTranslations
from string import Formatter

import pytest

from hasys.util.i18n import CATALOG_PATH, PLACEHOLDER
from tools.messages import ROOT, compile_catalog, find_messages, read_catalog

USER_ERRORS = frozenset({
    "Refused", "ConfigRefused", "NotFound", "Conflict", "Unavailable", "NoMajority", "Unreached", "Unknown", "TimedOut",
    "Denied", "TooLarge", "Relist", "Fault", "PermanentError", "TemporaryError", "UsageError", "BadParameter",
    "ClickException", "fail", "translate", "echo", "warn",
})  # fmt: skip
"""The exceptions and functions whose text users read."""
SENTENCE = re.compile(r"\b[A-Za-z]+ [a-z]+ [a-z]+\b")


@pytest.fixture(scope="module")
def messages():
    return list(find_messages())


@pytest.fixture(scope="module")
def entries():
    return [entry for entry in read_catalog() if entry.id]


def test_each_code_is_well_formed_and_has_one_template(messages):
    templates = defaultdict(set)
    for message in messages:
        templates[message.code].add(message.template)
    assert [code for code in templates if not re.fullmatch(r"[a-z][a-z0-9_]*\.\w+", code)] == []
    assert {code: texts for code, texts in templates.items() if len(texts) > 1} == {}


def test_each_call_passes_exactly_the_placeholders_of_its_template(messages):
    """A mismatch would raise only when the message is needed, which is often on a rarely tested error path."""
    wrong = []
    for message in messages:
        fields = {(name, spec, cast) for _, name, spec, cast in Formatter().parse(message.template) if name is not None}
        names = {name for name, _, _ in fields}
        is_simple = len(fields) == len(names) and all(
            name.isidentifier() and "{" not in spec for name, spec, _ in fields
        )
        if not is_simple or message.arguments not in (None, names):
            wrong.append(message.location)
    assert wrong == []


def test_no_template_has_literal_braces(messages):
    """The catalog has no way to escape a brace. Pass such text as an argument."""
    assert [message.location for message in messages if {"{", "}"} & set(PLACEHOLDER.sub("", message.template))] == []


def _fixed_text(literal):
    parts = literal.values if isinstance(literal, ast.JoinedStr) else [literal]
    return "".join(str(part.value) if isinstance(part, ast.Constant) else "{}" for part in parts)


def test_errors_and_output_have_codes(entries):
    labels = {entry.id for entry in entries if not entry.context}
    uncoded = []
    for file in sorted((ROOT / "hasys").rglob("*.py")):
        if "_pb2" in file.name or file.is_relative_to(ROOT / "hasys" / "lab"):  # The lab is for developers.
            continue
        for call in ast.walk(ast.parse(file.read_text())):
            if isinstance(call, ast.Call) and ast.unparse(call.func).removeprefix("self.") in USER_ERRORS:
                uncoded += [
                    f"{file.relative_to(ROOT)}:{call.lineno}"
                    for argument in call.args
                    if isinstance(argument, ast.Constant | ast.JoinedStr)
                    and SENTENCE.search(_fixed_text(argument))
                    and getattr(argument, "value", None) not in labels
                ]
    assert uncoded == [], "use msg()"


def test_catalog_has_a_checked_translation_of_every_message(messages, entries):
    translated = {(entry.context, entry.id) for entry in entries if entry.context and entry.string and not entry.fuzzy}
    assert {(message.code, message.template) for message in messages} ^ translated == set(), "run 'make korean'"


def test_compiled_catalog_matches_its_source_and_is_packaged():
    fresh = GNUTranslations(io.BytesIO(compile_catalog(read_catalog(CATALOG_PATH.with_suffix(".po")))))
    assert GNUTranslations(io.BytesIO(CATALOG_PATH.read_bytes()))._catalog == fresh._catalog, "run 'make korean'"
    assert f"locale/{CATALOG_PATH.name}" in (ROOT / "pyproject.toml").read_text()


def test_translation_has_the_placeholders_of_its_template(entries):
    assert [
        entry.context or entry.id
        for entry in entries
        if {name for name in PLACEHOLDER.findall(entry.id) if not name.startswith("en_")}
        != set(PLACEHOLDER.findall(entry.string))
    ] == []


def test_no_particle_depends_on_the_ending_of_a_placeholder(entries):
    depends = re.compile(r"\}\)?(은|는|이|가|을|를|과|와|으로|로|이고|이나)(?=[\s.,(]|$)|\((를|가|는|와|으)\)")
    assert [entry.string for entry in entries if depends.search(entry.string)] == []


def test_every_character_is_encodable_in_euc_kr(entries):
    assert [e.string for e in entries if e.string.encode("euc_kr", "replace") != e.string.encode("cp949")] == []
