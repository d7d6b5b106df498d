"""Derive the name and the directories of the instance of a new major version from those of the old instance."""

import re
from dataclasses import dataclass
from pathlib import Path

from hasys.config.state import records
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.util.files import nearest_existing

_STATE_SUFFIXES = ("hasys", "hasys-config", "settings", "unlogged")
"""The suffixes of the files in which hasys keeps the state of an instance, beside its data directory."""


@dataclass(frozen=True, slots=True)
class Locations:
    """The name and the directories of an instance, which need not exist yet."""

    name: str
    """The value for ``spec.cluster``."""
    version: int
    data: Path
    config_dir: Path
    """The directory of postgresql.conf. Outside Debian's layout, it is the data directory."""
    wal: Path | None = None
    """The WAL directory, if it lies outside the data directory."""

    @property
    def directories(self) -> tuple[Path, ...]:
        """The distinct directories of the instance."""
        return tuple(dict.fromkeys((self.data, *([self.wal] if self.wal else []), self.config_dir)))


def derive(old: PostgresCluster, version: int, data_directory: str = "") -> Locations:
    """Return the locations of the new instance. ``data_directory`` overrides the derived data directory."""
    old_wal = separate_wal_dir(old.data)
    wal = old_wal and with_version(old_wal, old.version, version)
    if old.name.startswith("/"):
        data = Path(data_directory) if data_directory else with_version(Path(old.name), old.version, version)
        return Locations(str(data), version, data, data, wal)
    data = Path(data_directory) if data_directory else with_version(old.data, old.version, version)
    name = f"{version}/{old.config.parent.name}"
    return Locations(name, version, data, old.config.parents[2] / name, wal)


def with_version(path: Path, old: int, new: int) -> Path:
    """Return ``path`` with the last mention of the old version replaced, or else with the new version appended.

    A mention is a directory such as ``15``, ``pg15`` or ``data-15``.
    """
    mention = re.compile(rf"(|.*-|pg|pgsql|postgres|postgresql){old}")
    parts = list(path.parts)
    for index in reversed(range(len(parts))):
        if matched := mention.fullmatch(parts[index]):
            return Path(*parts[:index], f"{matched[1]}{new}", *parts[index + 1 :])
    return path.with_name(f"{path.name}-{new}")


def separate_wal_dir(data: Path) -> Path | None:
    link = data / "pg_wal"
    return link.resolve() if link.is_symlink() else None


def tablespace_dirs(data: Path) -> dict[str, Path]:
    """Return the directory of each tablespace by its OID. Each major version has its own subdirectory there."""
    return {oid: target.resolve() for oid, target in tablespace_links(data).items()}


def tablespace_links(data: Path) -> dict[str, Path]:
    """Return the location of each tablespace by its OID, as the user wrote it."""
    links = (link for link in sorted(data.glob("pg_tblspc/*")) if link.is_symlink())
    return {link.name: link.parent / link.readlink() for link in links}


def state_files(data: Path) -> dict[str, Path]:
    """Return the files with the state of an instance, in the order in which they are removed."""
    files = {suffix: beside(data, suffix) for suffix in _STATE_SUFFIXES}
    return {f"{suffix}.copy": records.copy_path(file) for suffix, file in files.items()} | files


def beside(directory: Path, suffix: str) -> Path:
    """Return the path next to ``directory`` whose name ends in ``suffix``."""
    return directory.with_name(f"{directory.name}.{suffix}")


def is_same_file_system(first: Path, second: Path) -> bool:
    """Return whether two paths are, or would be created, on one file system."""
    return nearest_existing(first).stat().st_dev == nearest_existing(second).stat().st_dev
