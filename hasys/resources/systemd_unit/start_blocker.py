"""Keep the maintainer scripts of packages from starting a group's unit on a node where the group does not run.

Such a service would use a scratch layer or an unmounted disk instead of the group's data. A drop-in makes each start
depend on the absence of a marker file. systemd then skips the start and reports success, so the script continues. A
move of the group only has to remove or create the marker, which needs no reload of systemd.
"""

from contextlib import suppress
from pathlib import Path

from hasys.util import systemd

DROP_IN_NAME = "zzz-hasys-upgrade.conf"
_MARKER_NAME = "hasys.upgrade"


def prepare(runtime_dir: Path, unit: str, owner: str) -> bool:
    """Write the drop-in for the node ``owner``, and return whether systemd must reload. Raises ``OSError``."""
    directory = runtime_dir / f"{unit}.d"
    if (directory / DROP_IN_NAME).exists():
        return False
    marker = f"%t/systemd/system/{directory.name}/{_MARKER_NAME}"
    return systemd.block_start(directory / DROP_IN_NAME, _header(owner), marker=marker)


def block(runtime_dir: Path, unit: str, owner: str) -> bool:
    """Block starts of a unit for the node ``owner``, and return whether systemd must reload. Raises ``OSError``."""
    needs_reload = prepare(runtime_dir, unit, owner)
    _mark(runtime_dir, unit)
    return needs_reload


def block_if_prepared(runtime_dir: Path, unit: str) -> None:
    """Block starts of a unit if a package manager is running."""
    with suppress(OSError):  # The unit must stop in any case.
        if (runtime_dir / f"{unit}.d" / DROP_IN_NAME).exists():
            _mark(runtime_dir, unit)


def allow(runtime_dir: Path, unit: str) -> None:
    """Allow starts of a unit again."""
    with suppress(OSError):  # If the marker stays, the start fails with an explanation.
        (runtime_dir / f"{unit}.d" / _MARKER_NAME).unlink()


def remove_all(runtime_dir: Path, owner: str) -> bool:
    """Remove every drop-in of the node ``owner``, and return whether systemd must reload. Raises ``OSError``."""
    files = [file for file in runtime_dir.glob(f"*.d/{DROP_IN_NAME}") if file.read_text().startswith(_header(owner))]
    for file in files:
        file.with_name(_MARKER_NAME).unlink(missing_ok=True)
        systemd.remove_drop_in(file)
    return bool(files)


def _mark(runtime_dir: Path, unit: str) -> None:
    (runtime_dir / f"{unit}.d" / _MARKER_NAME).touch()


def _header(owner: str) -> str:
    return f"# Made by hasys ({owner}): dpkg is running, and the group of this service is on another node.\n"
