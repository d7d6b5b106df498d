"""What the agent and the helper process of a restore exchange, and the records that they keep for a group."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from hasys.config.state import records
from hasys.config.state.quarantine import Quarantine
from hasys.directories.control_protocol import Directory
from hasys.model.data_restore import Source
from hasys.util import dataclass_json

STATE_DIR = "restores"
"""The directory with the records of each group, in the data directory of the node."""
STAGED = "staged"
"""The name of the record of the staged copy. That of a kept copy is the ID of its restore."""


@dataclass(frozen=True, slots=True)
class Tree:
    """The copy of one replicated directory."""

    path: str
    location: str
    exclude: tuple[str, ...] = ()
    """The exclusions under which the copy was made."""
    weight: int = 0
    """The sum of :func:`hasys.features.backups.restore.mirror.weigh`, which reveals a copy that was partly deleted."""


@dataclass(frozen=True, slots=True)
class Copy:
    """A copy of a group's directories on this node. It has a record only while it is complete and durable."""

    trees: tuple[Tree, ...]
    source: Source | None = None
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Layout:
    """The places that the restores of a group use on this node."""

    group: str
    directories: tuple[Directory, ...]
    state_dir: str
    quarantine_dir: str
    progress_file: str


@dataclass(frozen=True, slots=True)
class Call:
    """A method of :class:`hasys.features.backups.restore.workspace.Workspace`, with each argument as JSON."""

    layout: Layout
    method: str
    arguments: tuple[str, ...]
    parent: int
    """The process ID of the agent."""


@dataclass(frozen=True, slots=True)
class Reply:
    value: str = ""
    error: str = ""


def read_record[Record](directory: str, name: str, kind: type[Record]) -> Record | None:
    """Return a record, or None if it is missing or damaged."""
    return _read(Path(directory, f"{name}.json"), dataclass_json.parser(kind))


def _read[Record](file: Path, parse: Callable[[bytes], Record]) -> Record | None:
    try:
        return records.read(file, parse, records.IfRemoved.ACCEPT)
    except OSError, records.Damaged:
        return None


def _parse_copy(content: bytes) -> Copy | None:
    """Return None for the group's other records. An error would report them as damaged."""
    return dataclass_json.parser(Copy)(content) if "trees" in json.loads(content) else None


def list_kept(directory: str, quarantine: Quarantine) -> tuple[str, ...]:
    """Return the names of the copies that are in the quarantine with all of their directories."""
    locations = {str(entry.location) for entry in quarantine.entries()}
    copies = {file.stem: _read(file, _parse_copy) for file in Path(directory).glob("*.json")}
    return tuple(
        name for name, copy in copies.items() if copy and all(tree.location in locations for tree in copy.trees)
    )


def write_record(directory: str, name: str, record: object) -> None:
    """Store a record durably, or remove it if it is None. Raises ``OSError``."""
    file = Path(directory, f"{name}.json")
    if record is not None:
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        records.write(file, dataclass_json.encode(record))
    else:
        records.remove(file)
