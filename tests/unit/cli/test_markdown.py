"""Tests that manual pages are reflowed for a terminal without breaking text that users read or copy."""

import re

import pytest

from hasys.cli.commands.docs import PACKAGE_DIR, list_pages
from hasys.cli.output.markdown import reflow_markdown

PAGES = [name for name in list_pages() if not name.startswith("examples/")]

PAGE = """# Farms
All nodes serve the
clients. To stop one of them: `hasys stop web@n2`.

- **one**: a word and
  another one

| you want to | |
|---|---|
| work on n2 | `hasys stop web`, later `hasys start web` |
| see it \\| more | `hasys status` |

```sh
hasys apply -f web.yaml       # a line as long as its author wanted it
```
"""
REFLOWED_PAGE = """# Farms
All nodes serve the clients. To stop one
of them: `hasys stop web@n2`.

- **one**: a word and another one

you want to
-------------  -------------------------
work on n2     `hasys stop web`, later
               `hasys start web`

see it | more  `hasys status`

```sh
hasys apply -f web.yaml       # a line as long as its author wanted it
```
"""


def test_text_and_tables_are_wrapped_but_code_is_not() -> None:
    assert reflow_markdown(PAGE, 40) == REFLOWED_PAGE


def test_table_too_wide_for_columns_is_printed_row_by_row() -> None:
    table = (
        "| event | grade | what to do |\n|---|---|---|\n| GroupAssigned | Normal | |\n| NodeLost | Warning | look |\n"
    )
    assert (
        reflow_markdown(table, 20)
        == "GroupAssigned\n  grade: Normal\n\nNodeLost\n  grade: Warning\n  what to do: look\n\n"
    )


@pytest.mark.parametrize("page", PAGES)
def test_every_page_fits_a_terminal(page: str) -> None:
    path = PACKAGE_DIR / "pages" / f"{page}.md"
    in_code_block = False
    for line in reflow_markdown(path.read_text("utf-8"), 80).splitlines():
        in_code_block ^= line.lstrip().startswith("```")
        too_wide = not in_code_block and len(line) > 80 and not line.startswith(("    ", "#"))
        assert not too_wide or len(re.split(r"\s+", line.strip(" -*"))) == 1, line


def test_hangul_counts_as_two_columns_in_a_table() -> None:
    page = "| Korean | Term |\n|---|---|\n| 감시 노드 | witness |\n| TTL | TTL |\n"
    assert reflow_markdown(page, 80) == "Korean     Term\n---------  -------\n감시 노드  witness\nTTL        TTL\n"


def test_hangul_counts_as_two_columns_in_a_paragraph() -> None:
    assert reflow_markdown("감시 노드 관찰 노드 `투표 노드`\n", 16) == "감시 노드 관찰\n노드 `투표 노드`\n"
