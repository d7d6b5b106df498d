"""Make a secondary replica use the same exclusions as its primary.

A primary keeps the exclusions with which it started, even if the manifest changes. With other exclusions, a resync
would remove files that belong to the secondary's node. A worker cannot change its exclusions, so it leaves those of the
primary in a file for the next worker, and exits. Only that worker uses the file. The agent restarts it before it
becomes the primary, so every start of the group uses the exclusions in the manifest.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path

from hasys.directories.control_protocol import Directory
from hasys.util import dataclass_json
from hasys.util.files import replace_file

type ExclusionsByDirectory = Mapping[str, tuple[str, ...]]


def exclusions_of(directories: Iterable[Directory]) -> ExclusionsByDirectory:
    """Return the exclusions of the directories by name."""
    return {directory.name: directory.exclude for directory in directories}


def has_other_exclusions(directories: Iterable[Directory], exclusions: ExclusionsByDirectory) -> bool:
    """Return whether ``exclusions`` has other items for one of the directories. Their order does not matter."""
    return any(set(exclusions.get(item.name, item.exclude)) != set(item.exclude) for item in directories)


def with_exclusions(directories: Iterable[Directory], exclusions: ExclusionsByDirectory) -> tuple[Directory, ...]:
    """Return the directories with their exclusions replaced, where ``exclusions`` has any."""
    return tuple(replace(item, exclude=exclusions.get(item.name, item.exclude)) for item in directories)


def save_overrides(run_dir: Path, group: str, exclusions: ExclusionsByDirectory) -> None:
    """Leave the exclusions for the group's next worker. Raises ``OSError``."""
    replace_file(_override_file(run_dir, group), dataclass_json.encode(exclusions))


def take_overrides(run_dir: Path, group: str) -> ExclusionsByDirectory:
    """Return and remove the exclusions that the previous worker has left, if any."""
    file = _override_file(run_dir, group)
    try:
        content = file.read_bytes()
        file.unlink()
        exclusions: ExclusionsByDirectory = dataclass_json.decode(ExclusionsByDirectory, content)
    except OSError, dataclass_json.DecodeError:
        return {}
    return exclusions


def _override_file(run_dir: Path, group: str) -> Path:
    return run_dir / "directories" / f"{group}.exclusions"
