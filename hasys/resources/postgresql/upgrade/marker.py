"""Read and write ``<data directory>.upgrade``, which records how far the upgrade of an old instance has come."""

import json
from contextlib import suppress
from dataclasses import asdict, dataclass
from enum import StrEnum
from pathlib import Path

from hasys.config.state import records
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.upgrade.locations import Locations, beside


class Stage(StrEnum):
    """The progress of an upgrade on one node. The values are stored on disk."""

    PREPARED = "prepared"
    """The new instance belongs to hasys and has no data that the old one lacks."""
    CONVERTING = "converting"
    """``pg_upgrade`` may have changed the new instance and renamed the control file of the old one."""
    CONVERTED = "converted"
    """``pg_upgrade`` has succeeded, and the store may have switched to the new instance."""
    RETIRED = "retired"
    """The store has switched to the new instance. The old one may run again only after a rollback."""


@dataclass(frozen=True, slots=True)
class UpgradeMarker:
    """The content of the marker file. The field names are its JSON keys."""

    stage: Stage
    new: Locations
    linked: bool = False
    """Whether the new instance shares the data files of the old one."""
    generation: int = 0
    """For a retired instance, the generation of the replica record at which the store switched."""
    tablespaces: tuple[Path, ...] = ()


def path_of(cluster: PostgresCluster) -> Path:
    return beside(cluster.data, "upgrade")


def read(cluster: PostgresCluster) -> UpgradeMarker | None:
    """Return the marker of an instance, or None if it has none. Raise ``PermanentError`` if it cannot be trusted."""
    file = path_of(cluster)
    try:
        for each in (file, records.copy_path(file)):
            with suppress(FileNotFoundError):
                if each.lstat().st_uid != 0:  # The agent deletes directories that the marker names.
                    raise ValueError(f"{each.name} is not owned by root")
        return records.read(file, _parse, records.IfRemoved.REFUSE)
    except (OSError, ValueError) as e:
        raise PermanentError(
            msg(
                "major_upgrade.marker_unreadable",
                "cannot read {path}, which records a major upgrade: {output}; if root no longer owns it, run "
                "'chown root {path}'",
                path=shell_word(file),
                output=e,
            )
        ) from None


def _parse(content: bytes) -> UpgradeMarker:
    stored = json.loads(content)
    new = stored["new"]
    wal = Path(new["wal"]) if new["wal"] else None
    return UpgradeMarker(
        Stage(stored["stage"]),
        Locations(str(new["name"]), int(new["version"]), Path(new["data"]), Path(new["config_dir"]), wal),
        bool(stored["linked"]),
        int(stored["generation"]),
        tuple(map(Path, stored["tablespaces"])),
    )


def write(cluster: PostgresCluster, marker: UpgradeMarker) -> None:
    """Durably replace the marker of an instance."""
    records.write(path_of(cluster), json.dumps(asdict(marker), default=str).encode() + b"\n", 0o644)


def remove(cluster: PostgresCluster) -> None:
    records.remove(path_of(cluster))
