"""Replace the data of a stopped replica with staged data, and keep the previous data in the quarantine.

Files are hard-linked where possible, so that this takes little time and no space. No source is changed before its copy
is complete, so every phase can be repeated after a power loss. Every function blocks on the disk.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from hasys.config.state.quarantine import can_link, disk_usage, has_space, link_tree
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import Refused
from hasys.resources.postgresql import (
    config_preservation,
    control_data,
    data_directories,
    log_preservation,
    replica_files,
    unlogged_table_preservation,
)
from hasys.resources.postgresql.atomic_file_io import read_file, write_file
from hasys.resources.postgresql.control_data import ReplicaMarkerKind
from hasys.resources.postgresql.local_instance_discovery import MANAGED_CONFIG_NAME, PostgresCluster
from hasys.resources.postgresql.quarantine_writer import QuarantineWriter
from hasys.resources.postgresql.restore.recovery import AUTO_CONF
from hasys.resources.postgresql.restore.staging_area import (
    RestoreJournal,
    RestorePhase,
    StagingArea,
    tablespace_locations,
    version_directories,
)
from hasys.util.files import is_regular_file

BACKUP_CONFIG_SUFFIX = ".from-backup"
"""The suffix under which the backup's configuration files stay in the data directory after a total loss."""


def check_can_install(writer: QuarantineWriter, area: StagingArea) -> None:
    """Raise ``HasysError`` if the installation would fail after the database has been stopped."""
    cluster = area.cluster
    replica_files.check_removable(cluster, ())
    writer.check_space_for_links()
    owned = [*tablespace_locations(cluster.data), *map(Path, control_data.read_marker(cluster).spaces)]
    for location in _staged_locations(area):
        if location not in owned and (foreign := version_directories(location, cluster.version)):
            raise Refused(
                msg(
                    "postgresql_restore.tablespace_occupied",
                    "the restored database has a tablespace in {path}, where other data exists; move it elsewhere",
                    path=foreign[0],
                )
            )
    for source, target in _directories_to_install(area, replica_files.find_wal_directory(cluster)):
        needed = 0 if can_link(source, target) else disk_usage(source) - disk_usage(target)
        if not has_space(target, max(0, needed)):
            raise Refused(
                msg(
                    "postgresql_restore.no_space_to_install",
                    "the restored data needs {size} more than {path} holds now, and that disk has too little space",
                    size=format_bytes(needed),
                    path=target,
                )
            )


def install(writer: QuarantineWriter, area: StagingArea) -> None:
    """Complete the restore in ``area`` if it is irreversible."""
    cluster, journal = area.cluster, area.read_journal()
    if journal is None or not journal.is_irreversible:
        return
    if journal.phase == RestorePhase.QUARANTINING:
        _quarantine_previous_data(writer, area, journal)
        area.write_journal(replace(journal, phase=RestorePhase.INSTALLING))
    # The first attempt records the previous tablespaces and the WAL directory in the marker file.
    owned = [*control_data.read_marker(cluster).spaces, *map(str, _staged_locations(area))]
    in_place = set(tablespace_locations(area.data)) - set(area.tablespaces())  # The replay has created these.
    previous = map(str, set(tablespace_locations(cluster.data)) - in_place)
    wal_dir = replica_files.remove(cluster, tuple(dict.fromkeys([*owned, *previous])), ())
    data_directories.create_tablespace_dirs(cluster, map(str, _staged_locations(area)))
    for source, target in _directories_to_install(area, wal_dir):
        link_tree(source, target, exclude=("pg_wal",) if source == area.data and wal_dir else ())
    if wal_dir is not None:
        (cluster.data / "pg_wal").symlink_to(wal_dir)
    config_preservation.restore(cluster.data)
    log_preservation.restore(cluster.data)
    control_data.write_standby_signal(cluster)
    control_data.set_marker(cluster, ReplicaMarkerKind.NONE)
    area.remove()


def _staged_locations(area: StagingArea) -> list[Path]:
    """Return the tablespace locations for which the staging area has data."""
    return [path for path, staged in area.tablespaces().items() if version_directories(staged, area.cluster.version)]


def _directories_to_install(area: StagingArea, wal_dir: Path | None) -> Iterator[tuple[Path, Path]]:
    """Yield each staged directory with its destination."""
    yield area.data, area.cluster.data
    if wal_dir is not None:
        yield area.data / "pg_wal", wal_dir
    for location, staged in area.tablespaces().items():
        for directory in version_directories(staged, area.cluster.version):
            yield directory, location / directory.name


def _quarantine_previous_data(writer: QuarantineWriter, area: StagingArea, journal: RestoreJournal) -> None:
    cluster = area.cluster
    unlogged_table_preservation.restore_init_forks(cluster)
    config_preservation.restore(cluster.data)
    log_preservation.restore(cluster.data)
    _keep_node_settings(cluster, area, journal)
    is_saved = any(
        entry.complete and entry.id not in journal.known_entries and entry.origin.path == str(cluster.data)
        for entry in writer.quarantine.entries()
    )
    if any(cluster.data.glob("*")) and not is_saved:
        reason = msg(
            "postgresql_restore.quarantine_reason", "it was replaced by backup {label}", label=journal.result.backup
        )
        if entry := journal.target.entry:
            reason = msg("quarantine_restore.replaced_reason", "it was replaced by quarantine entry {id}", id=entry)
        writer.save_database_cluster(reason, link=True)


def _keep_node_settings(cluster: PostgresCluster, area: StagingArea, journal: RestoreJournal) -> None:
    """Make the staged data use this node's configuration, which a restore does not take back in time.

    The exception is ``postgresql.auto.conf`` after a total loss, when only the backup has the database's settings.
    """
    control = control_data.read_control(cluster)
    is_other_cluster = control is not None and control.system_id != journal.result.system_id
    staged = replace(cluster, data=area.data, config=area.data / cluster.config.name)
    for file in [] if cluster.is_debian_layout else config_preservation.config_files(staged):
        if file.name == "PG_VERSION" or file.suffix == BACKUP_CONFIG_SUFFIX:
            continue
        if is_other_cluster:
            file.replace(file.with_name(file.name + BACKUP_CONFIG_SUFFIX))
        else:
            file.unlink()
    for name in (MANAGED_CONFIG_NAME, *(() if is_other_cluster else (AUTO_CONF,))):
        if is_regular_file(cluster.data / name) and not (cluster.data / name).is_symlink():
            write_file(area.data / name, read_file(cluster.data / name), cluster.user)
