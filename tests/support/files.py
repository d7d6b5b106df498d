"""Helpers for reading files that another process creates, moves and removes."""

from pathlib import Path


def read_if_exists(path: Path) -> str:
    """Return the text of a file, or an empty string if it does not exist.

    A test for existence before the read is not enough, because the file can disappear between the two.
    """
    try:
        return path.read_text()
    except FileNotFoundError:
        return ""
