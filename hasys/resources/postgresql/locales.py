"""Check that this machine has the locales of a database. Without them the server runs, but clients cannot connect."""

from collections.abc import Iterable

from hasys.util import commands


def find_missing_locale(names: Iterable[str]) -> str:
    """Return the first locale that is not installed, or "" if all are.

    The check runs a separate program, because a long-running process does not see locales that were installed after its
    start.
    """
    return next((name for name in names if not _is_installed(name)), "")


def _is_installed(name: str) -> bool:
    environment = {"LC_ALL": name, "PATH": "/usr/bin:/bin"}
    try:
        result = commands.run(["locale", "charmap"], timeout=10, check=False, environment=environment)
    except FileNotFoundError:  # The distribution has no locale program.
        return True
    return "Cannot set" not in result.stderr
