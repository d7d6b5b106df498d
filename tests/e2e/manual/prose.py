"""Take the actions that a page describes in its prose, outside of its console blocks."""

import re
from textwrap import dedent

from tests.e2e.manual.reader import Reader
from tests.e2e.manual.steps import DOCS, Step

_BLOCK = re.compile(r"^(?P<indent> *)```\w+\n(?P<body>.*?)^(?P=indent)```$", re.MULTILINE | re.DOTALL)


def run_inline(page: Reader, line: str, *fragments: str, status: int = 0, answers: str | None = None) -> str:
    """Run a command such as ``n1# hasys retry web`` like a step of the page, and return its output.

    Each of the ``fragments`` must occur in a line of the output.
    """
    machine, command = line.split("# ", 1)
    page.remaining.insert(0, Step("(prose)", 0, "", machine, command, None, tuple(f"...{f}..." for f in fragments)))
    return page.run_only(line, status=status, answers=answers)


def read_block(page: str, text: str) -> str:
    """Return the first block without a title that contains ``text``, such as a part of a configuration file."""
    bodies = [block["body"] for block in _BLOCK.finditer((DOCS / page).read_text("utf-8")) if text in block["body"]]
    assert bodies, f"docs/{page} has no block that contains {text!r}"
    return dedent(bodies[0])
