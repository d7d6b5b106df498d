"""Where this installation of hasys is.

The packages, and pip as the manual uses it, give each version a directory of its own, ``HOME/versions/NAME``, whose
files never change. ``sys.executable`` is in that directory, so a process, its late imports and its children all have
one version. ``HOME/bin/python``, the launcher, starts the current version.
:mod:`hasys.node.installation.versions` switches the launcher, and deletes the directories that nothing uses.
"""

import sys
from pathlib import Path

LAUNCHER = "bin/python"


def find_home() -> Path | None:
    """Return the directory that has all versions, such as ``/usr/lib/hasys``, or None for any other installation."""
    versions = Path(sys.prefix).parent
    return versions.parent if versions.parts[-2:] == ("hasys", "versions") else None


def lasting_python() -> str:
    """Return the Python for a command that is written to a file, because it must outlast this version's directory."""
    home = find_home()
    return str(home / LAUNCHER) if home else sys.executable


def is_own_python(path: str) -> bool:
    """Return whether a command that starts with ``path`` runs this installation, in whatever version."""
    home = find_home()
    return (
        any(Path(path).is_relative_to(home / part) for part in ("bin", "versions")) if home else path == sys.executable
    )
