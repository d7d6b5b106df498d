"""Write hasys's systemd unit files. They are rewritten at each upgrade, and manual edits are backed up first."""

import hashlib
import re
from collections.abc import Mapping
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.node.installation import versions
from hasys.util.files import PUBLIC_MODE, replace_files
from hasys.util.installation import is_own_python
from hasys.workflows.progress import ProgressCallback

_HEADER = re.compile(r"# Written by hasys \((\w+)\).*\n")


def with_checksum_header(name: str, text: str) -> str:
    """Return a unit's text with a header line that explains how to customize it and has a checksum to detect edits."""
    text = _HEADER.sub("", text, count=1)
    return (
        f"# Written by hasys ({_checksum(text)}) at each upgrade. To customize it, run 'systemctl edit {name}'\n{text}"
    )


def write_units(units: Mapping[str, str], unit_dir: Path, backup_dir: Path, on_warning: ProgressCallback) -> None:
    """Replace the given units, keyed by file name. Save any that were edited by hand in ``backup_dir``.

    Raises ``OSError``.
    """
    versions.ensure_launcher()
    files = {unit_dir / name: (text.encode(), PUBLIC_MODE) for name, text in units.items()}
    for name, text in units.items():
        existing = (unit_dir / name).read_text("utf-8") if (unit_dir / name).exists() else ""
        if existing != text and _was_edited(existing):
            files[backup_dir / f"{name}.changed"] = existing.encode(), PUBLIC_MODE
    replace_files(files)
    for path in files:
        if path.parent == backup_dir:
            name = path.name.removesuffix(".changed")
            on_warning(
                msg(
                    "install.unit_overwritten",
                    "{unit} was rewritten, and your manual changes were saved in {path}; use 'systemctl edit "
                    "{unit}' to make changes that persist",
                    unit=name,
                    path=path,
                )
            )


def runs_this_installation(unit: Path) -> bool:
    """Return whether a unit file starts the Python of this installation. Raises ``OSError``."""
    programs = re.findall(r"^Exec\w+=('[^']*'|\S+) ", unit.read_text("utf-8"), re.MULTILINE)
    return any(is_own_python(program.strip("'").replace("%%", "%")) for program in programs)


def _was_edited(text: str) -> bool:
    header = _HEADER.match(text)
    return header is not None and header[1] != _checksum(text[header.end() :])


def _checksum(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:12]
