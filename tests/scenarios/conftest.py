"""Add ``--rewrite``, which writes the actual output into the scenario files.

Commit it only if you understand the diff.
"""

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite", action="store_true", help="regenerate the narratives of the scenarios")
