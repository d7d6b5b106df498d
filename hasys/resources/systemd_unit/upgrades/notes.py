"""What one node remembers about the packages of a group."""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from hasys.config.state import records
from hasys.resources.systemd_unit.upgrades.versions import DataVersion, Installed
from hasys.util import dataclass_json
from hasys.util.files import ensure_private_directory, lock_directory, signature

_DIRECTORY = "packages"


@dataclass(slots=True)
class Notes:
    """The field names are stored."""

    seen: Mapping[str, Installed] = field(default_factory=dict)
    """Each package as it was when the hook last ran."""
    is_on_data: bool = False
    """Whether the group ran here when the latest run of the package manager began."""
    assumed: Mapping[str, DataVersion] = field(default_factory=dict)
    """The version of the data for the packages that its record lacks, because no Active has changed them yet."""
    downgraded: Mapping[str, str] = field(default_factory=dict)
    """The version from which an administrator has downgraded each package here. hasys does not install it again."""
    followed: Mapping[str, str] = field(default_factory=dict)
    """The version of each package that hasys has last installed here. Only this one may hasys take back."""
    lifted_holds: tuple[str, ...] = ()
    """The holds that an installation by hasys may have ended, until it has restored them."""
    announced: Mapping[str, DataVersion] = field(default_factory=dict)
    """What the data had seen of each package before dnf announced a new version, until that is settled."""
    copied_holds: tuple[str, ...] = ()
    copied_pins: tuple[str, ...] = ()
    group: str = ""
    """The name of the group for which those were copied. It finds them after the group has been deleted."""


def read(data_dir: Path, uid: str) -> Notes:
    with suppress(records.Damaged):  # The record with the data has what safety depends on.
        return records.read(data_dir / _DIRECTORY / f"{uid}.json", dataclass_json.parser(Notes)) or Notes()
    return Notes()


def find(data_dir: Path, groups: Collection[str] | None) -> list[Notes]:
    """Return the notes of the present and former groups for which holds or pins were copied. None selects all."""
    found = (read(data_dir, file.stem) for file in sorted((data_dir / _DIRECTORY).glob("*.json")))
    return [notes for notes in found if notes.group and (groups is None or notes.group in groups)]


def read_signature(data_dir: Path, uid: str) -> object:
    """Return a value that changes with the notes."""
    return signature(data_dir / _DIRECTORY / f"{uid}.json")


@contextmanager
def editing(data_dir: Path, uid: str) -> Iterator[Notes]:
    """Yield the notes under a lock, and save their changes even after an error. Raises ``OSError``."""
    ensure_private_directory(data_dir / _DIRECTORY)
    with lock_directory(data_dir / _DIRECTORY):
        notes = read(data_dir, uid)
        before = dataclass_json.encode(notes)
        try:
            yield notes
        finally:
            if (content := dataclass_json.encode(notes)) != before:
                records.write(data_dir / _DIRECTORY / f"{uid}.json", content)
