"""Check that Mosquitto saves its messages and sessions after each change."""

import os
from collections.abc import Iterator, Sequence
from itertools import pairwise
from pathlib import Path

from hasys.features.protect.steps.proof.setting_changes import (
    FileEdit,
    Risk,
    SettingChange,
    advise_line,
    risk_of_setting,
)
from hasys.node.programs import systemctl
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty

DURABLE = {"persistence": "true", "autosave_on_changes": "true", "autosave_interval": "1"}


def find_config_file(arguments: Sequence[str]) -> Path | None:
    """Return the broker's configuration file, unless it has none or runs in a container."""
    files = (Path(value) for option, value in pairwise(arguments) if option in ("-c", "--config-file"))
    return next((file for file in files if file.is_absolute() and file.is_file()), None)


def check_mosquitto(unit: str, file: Path) -> Iterator[Risk]:
    """The broker has no command that shows its settings, so they are read from its files."""
    settings = _read_settings(file)
    wrong = {name: value for name, value in DURABLE.items() if settings.get(name) != value}
    edit = FileEdit(file, wrong)

    def undo() -> None:
        edit.undo()
        systemctl("reload", "--", unit)

    # Without a location, the broker would save into its working directory, which is not replicated.
    has_location = "persistence" not in wrong or os.path.isdir(settings.get("persistence_location", ""))
    change = SettingChange(unit, edit.lines, edit.apply, undo, edit.file) if has_location else None
    for name, line in zip(wrong, edit.lines, strict=True):
        yield risk_of_setting(unit, name, advise_line(line), change)


def _read_settings(file: Path, *, is_included: bool = False) -> dict[str, str]:
    settings: dict[str, str] = {}
    for line in os.fsdecode(read_or_empty(file, MAX_TEXT_BYTES)).splitlines():
        name, value = [*line.split(maxsplit=1), "", ""][:2]
        settings[name] = value.strip()
        if name == "include_dir" and not is_included:
            for included in sorted(Path(value.strip()).glob("*.conf"), key=lambda path: (path.name.lower(), path.name)):
                settings |= _read_settings(included, is_included=True)
    return settings
