"""Every command in the task and advanced pages belongs to a test that runs it. ``make manual`` runs these tests."""

import ast
from functools import cache

import pytest

from tests import ROOT
from tests.e2e.manual.steps import DOCS, missing_output, parse_steps, read_steps

PAGES = sorted(str(path.relative_to(DOCS)) for part in ("guides", "advanced") for path in (DOCS / part).glob("*.md"))


@cache
def page_markers() -> list[tuple[str, ...]]:
    """Return the arguments of every ``pytest.mark.page`` below tests/e2e."""
    sources = [path.read_text("utf-8") for path in (ROOT / "tests/e2e").rglob("test_*.py")]
    return [
        tuple(ast.literal_eval(argument) for argument in node.args)
        for source in sources
        if "pytest.mark.page(" in source
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "pytest.mark.page"
    ]


@pytest.mark.parametrize("page", PAGES)
def test_every_step_belongs_to_a_test(page: str) -> None:
    tested = [headings for name, *headings in page_markers() if name == page]
    untested = [step for step in read_steps(page) if not any(not some or step.heading in some for some in tested)]
    assert not untested, "\n".join(map(str, untested))


def test_every_marker_names_headings_that_have_steps() -> None:
    for page, *headings in page_markers():
        assert set(headings) <= {step.heading for step in read_steps(page)}, page


SAMPLE = """\
# Title

## Create it

1. Save the file:

    ```yaml title="a.yaml"
    # A comment is not a heading.
    kind: Group
    ```

2. Apply it:

    ```console
    n2# hasys apply \\
          -f a.yaml
    group/web   created in ... s
    w# hasys status
    ```
"""


def test_parser_finds_files_commands_and_output_in_indented_blocks() -> None:
    file, apply, status = parse_steps("sample.md", SAMPLE)
    assert (file.label, file.content) == ("n2: file a.yaml", "# A comment is not a heading.\nkind: Group\n")
    assert (apply.label, apply.line, apply.heading) == ("n2# hasys apply -f a.yaml", 15, "Create it")
    assert (status.label, status.output) == ("w# hasys status", ())


def test_documented_output_must_appear() -> None:
    _, apply, _ = parse_steps("sample.md", SAMPLE)
    assert missing_output(apply, "waiting\ngroup/web created in 1.5 s\n") == []
    assert missing_output(apply, "group/web unchanged\n") == ["group/web   created in ... s"]
