"""Does this machine know the languages of a database? Without them its server runs, and nobody can connect."""

from __future__ import annotations

import subprocess
from collections.abc import Iterable


def find_missing_locale(names: Iterable[str]) -> str:
    """The first that it does not know; "" it knows all. A program is asked: a process that lives for long does not see
    what was installed meanwhile."""
    return next((name for name in names if not _is_installed(name)), "")


def _is_installed(name: str) -> bool:
    environment = {"LC_ALL": name, "PATH": "/usr/bin:/bin"}
    try:
        result = subprocess.run(["locale", "charmap"], capture_output=True, timeout=10, env=environment)
    except FileNotFoundError:  # a distribution without it
        return True
    return b"Cannot set" not in result.stderr
