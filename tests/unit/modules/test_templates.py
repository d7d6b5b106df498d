"""Tests for rendering module templates. A parameter stays a single value, and errors name their line."""

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from hasys.model.errors import Refused
from hasys.modules import templates
from hasys.modules.definition import parse_module
from tests.support.messages import english

MODULE_YAML = """\
name: shop
version: "1"
title: A shop
parameters:
  - {name: greeting, title: What it says}
  - {name: port, type: port, default: 80, title: Its port}
  - {name: data, type: choice, of: [here, there], default: here, title: Where}
"""
MISSPELLED_PARAMETER = english(
    "module_template.unknown_parameter", name="gretting", advice=english("manifest.suggestion", name="'greeting'")
)


def _render(objects: str, **parameters: str) -> str:
    module = parse_module(
        {"module.yaml": MODULE_YAML, "objects.yaml": objects, "scripts/run.sh": "echo $1\nexit 0\n"}, "shop"
    )
    return templates.render_manifest(module, parameters, "web", ["n1", "n2"])


@given(st.text(st.characters(exclude_categories=["C", "Z"]), min_size=1))
def test_parameter_never_expands_to_more_than_one_value(answer: str) -> None:
    text = _render("a: {b: [<greeting>, x<greeting>y], c: <greeting>}\nd: |\n  <greeting>\ne: 1\n", greeting=answer)
    assert yaml.safe_load(text) == {
        "a": {"b": [answer, f"x{answer}y"], "c": answer}, "d": f"{answer}\n", "e": 1
    }  # fmt: skip


def test_number_stays_a_number_and_script_stays_one_argument() -> None:
    text = _render("# why\nport: <port>\ncommand: [sh, -c, <file:run.sh>, run, '<port>']\n", port="8080")
    assert text.startswith("# why\n")
    assert yaml.safe_load(text) == {"port": 8080, "command": ["sh", "-c", "echo $1\nexit 0\n", "run", "8080"]}


def test_parameter_can_be_escaped_as_in_systemd_unit_names() -> None:
    text = _render("a: x-<escaped:greeting>.scope\n", greeting=".my-shop/1 é")
    assert yaml.safe_load(text) == {"a": r"x-\x2emy\x2dshop-1\x20\xc3\xa9.scope"}


def test_object_with_unmet_condition_is_omitted() -> None:
    objects = "when: {data: here}\nkind: A\n---\n# two\nkind: B\nwhen: {data: there}\nspec: 1\n---\nkind: C\n"
    assert [d["kind"] for d in yaml.safe_load_all(_render(objects, data="here"))] == ["A", "C"]
    assert _render(objects, data="there") == "# two\nkind: B\nspec: 1\n---\nkind: C\n"


@pytest.mark.parametrize("rest", ["", "\n", "\n  c: 3\n", "\nstatus: 4\n"])
def test_block_with_unmet_condition_is_omitted(rest: str) -> None:
    objects = "spec:\n  env: {when: now}\n  block:\n    when: {data: here}\n    b: <data>" + rest
    assert _render(objects, data="here") == "spec:\n  env: {when: now}\n  block:\n    b: here" + rest
    assert _render(objects, data="there") == "spec:\n  env: {when: now}\n" + rest[1:]


@pytest.mark.parametrize(
    ("objects", "message"),
    [
        ("a: 1\n---\nb: <gretting>\n", "objects.yaml:3: " + MISSPELLED_PARAMETER),
        ("a: <escaped:gretting>\n", "objects.yaml:1: " + MISSPELLED_PARAMETER),
        (
            "a: <file:no.sh>\n",
            "objects.yaml:1: "
            + english("module_template.script_missing", name="file:no.sh", directory="scripts/", file="no.sh"),
        ),
        ("a: 1\n---\n\na: [1\n", "objects.yaml:5: "),
        ("- a\n", "objects.yaml:1: " + english("module_template.expected_object")),
        (
            "when: {dada: here}\na: 1\n",
            "objects.yaml:1: "
            + english("module_template.unknown_condition_parameter", name="when", parameter="'dada'"),
        ),
    ],
)
def test_template_error_names_its_line(objects: str, message: str) -> None:
    with pytest.raises(Refused) as refused:
        _render(objects, greeting="hello")
    assert f"shop/{message}" in str(refused.value)


def test_all_errors_of_a_module_are_reported_together() -> None:
    port = "- {name: port, type: port, default: 70000}\n"
    wrong = f"name: Shop!\nversion: 1\ntitel: x\nparameters:\n{port}{port.replace('type: port', 'type: prot')}"
    with pytest.raises(Refused) as refused:
        parse_module({"module.yaml": wrong, "objects.yaml": ""}, "shop")
    lines = str(refused.value).splitlines()
    assert [line.removeprefix("shop/module.yaml: ").partition(":")[0] for line in lines] == [
        english(
            "module_definition.unknown_field",
            prefix="",
            name="'titel'",
            advice=english("manifest.suggestion", name="'title'"),
        ),
        "name",
        "parameters",
        "parameters",
        "parameters",
    ]
