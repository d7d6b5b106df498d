"""The tests of hasys. docs/development/testing.md describes the layout and the suites."""

from pathlib import Path

ROOT = Path(__file__).parents[1]
"""The root of the repository."""
