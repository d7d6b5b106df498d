"""Bring this node's old instance in line with the store after a crash, an upgrade or a rollback.

Every function can be repeated after an interruption.
"""

import re
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import MajorVersionChange
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import control_data, data_directories, debian_units, distribution_unit
from hasys.resources.postgresql.atomic_file_io import read_file, write_file
from hasys.resources.postgresql.configuration.merging import node_values
from hasys.resources.postgresql.configuration.syntax import split_lines
from hasys.resources.postgresql.control_data import ReplicaMarkerKind
from hasys.resources.postgresql.local_instance_discovery import MANAGED_CONFIG_NAME, PostgresCluster, find_cluster
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.restore.staging_area import version_directories
from hasys.resources.postgresql.settings import ManagedConfig
from hasys.resources.postgresql.slots.files import remove_all_slots
from hasys.resources.postgresql.upgrade import configuration, locations, marker, new_instance, tools
from hasys.resources.postgresql.upgrade.locations import Locations
from hasys.resources.postgresql.upgrade.marker import Stage, UpgradeMarker
from hasys.resources.postgresql.upgrade.rollback_quarantine import quarantine_new_instance
from hasys.util.files import is_directory, path_exists, sync_directory

STOP_TIMEOUT_SECONDS = 60.0
_WAL_FILES = re.compile(r"[0-9A-F]{8}.*|archive_status|summaries")


async def follow_version_change(context: ReplicaContext, change: MajorVersionChange | None) -> None:
    """Make the instance of ``context`` ready for use. Call this before its first start by this agent.

    ``change`` is the last one that the store has recorded. Raise ``PermanentError`` if the instance is outdated.
    """
    cluster, threads = context.cluster, context.cluster.threads
    await tools.remove_workspace(context)
    if change is not None and change.previous_cluster:
        await _retire_previous(context, change)
    state = await threads.run(marker.read, cluster)
    if state is None or state.stage is Stage.PREPARED:
        return
    if state.stage is Stage.CONVERTING:
        await threads.run(new_instance.discard, cluster)
    elif state.stage is Stage.CONVERTED:  # The new instance stays, because the request may still reach the store.
        await threads.run(new_instance.restore_control_file, cluster)
    elif change is not None and change.cluster == cluster.name and change.generation > state.generation:
        await _stop_other_version(context)
        new_config = state.new.config_dir / cluster.config.name
        await threads.run(debian_units.restore, replace(cluster, version=state.new.version, config=new_config))
        await threads.run(quarantine_new_instance, context.quarantine_writer, state)
        await threads.run(distribution_unit.restore, state.new.data)
        await threads.run(_reinstate, cluster, state)
    else:
        raise PermanentError(
            msg(
                "major_upgrade.instance_retired",
                "{old} was upgraded to {new} and lacks the writes since then; create the group with the cluster {new}, "
                "or remove {path} if you really want the old data",
                old=cluster.name,
                new=state.new.name,
                path=marker.path_of(cluster),
            )
        )


async def _retire_previous(context: ReplicaContext, change: MajorVersionChange) -> None:
    threads = context.cluster.threads
    if (found := await threads.run(find_previous, change)) is None:
        return
    old, state = found
    if state.stage is not Stage.RETIRED:
        await _stop_other_version(context)
        await threads.run(_exclude_runtime_file, ManagedConfig(old, context.settings.runtime_file))
        tablespaces = tuple((await threads.run(locations.tablespace_dirs, old.data)).values())
        state = replace(state, stage=Stage.RETIRED, generation=change.generation, tablespaces=tablespaces)
        await threads.run(marker.write, old, state)
    await threads.run(_retire, old, state)


async def _stop_other_version(context: ReplicaContext) -> None:
    """Stop the server that runs in the replica's cgroup, and remove the settings of its role."""
    await context.server.stop(STOP_TIMEOUT_SECONDS)
    context.settings.runtime_file.unlink(missing_ok=True)


def _exclude_runtime_file(settings: ManagedConfig) -> None:
    """Keep the old instance's configuration readable. The runtime file will have settings of the new version."""
    file = settings.role_file if path_exists(settings.role_file) else settings.persistent_file
    lines = read_file(file).splitlines(keepends=True)
    names = (settings.runtime_file.name, settings.archive_file.name)
    kept = "".join(line for line in lines if not any(name in line for name in names))
    write_file(file, kept, settings.cluster.user, 0o640)


def find_previous(change: MajorVersionChange) -> tuple[PostgresCluster, UpgradeMarker] | None:
    """Return this node's instance from before an upgrade with its marker, or None if the node has none.

    A node that joined the group later has none, even if it has an instance of that name.
    """
    try:
        old = find_cluster(change.previous_cluster)
    except PermanentError:
        return None
    state = marker.read(old)
    return (old, state) if state is not None and state.new.name == change.cluster else None


def read_rollback_system(change: MajorVersionChange) -> str:
    """Return the system identifier of this node's previous instance, or "" if that instance cannot be started."""
    found = find_previous(change)
    return "" if found is None else control_data.read_history(found[0]).system


def release_shared_files(change: MajorVersionChange) -> None:
    """Remove the previous instance's links to the files that the new one uses, so that dropping a table frees space."""
    if (found := find_previous(change)) is not None and found[1].stage is Stage.RETIRED and found[1].linked:
        _remove_server_files(*found)


def delete_previous(change: MajorVersionChange) -> bool:
    """Delete this node's previous instance with its configuration. Return False if the node has none."""
    if (found := find_previous(change)) is None or found[1].stage is not Stage.RETIRED:
        return False
    old, state = found
    wal = locations.separate_wal_dir(old.data)
    _remove_server_files(old, state)
    new_instance.remove_files(Locations(old.name, old.version, old.data, old.config.parent), ())
    if wal is not None:
        with suppress(OSError):  # It can also hold files of the user, such as an archive.
            wal.rmdir()
    tools.log_file(old).unlink(missing_ok=True)
    marker.remove(old)
    with suppress(OSError):
        if old.data.parent.name == str(old.version):
            old.data.parent.rmdir()
    return True


def _retire(old: PostgresCluster, state: UpgradeMarker) -> None:
    """Keep a stopped instance from interfering with the new one."""
    debian_units.restore(old)  # Otherwise "systemctl reload postgresql" would fail on the stopped instance.
    if state.linked and is_directory(old.data / "global"):
        for name in ("pg_control", "pg_control.old"):
            (old.data / "global" / name).unlink(missing_ok=True)
        sync_directory(old.data / "global")
    for tablespace in state.tablespaces:  # A base backup needs an empty tablespace directory.
        _move_version_dirs(old, tablespace, _retired_dir(tablespace))


def _reinstate(old: PostgresCluster, state: UpgradeMarker) -> None:
    """Undo :func:`_retire`. An instance that shared its files is left empty, so that it clones the primary."""
    if state.linked:
        _remove_server_files(old, state)
    # A consumer has a position in the new version's WAL. With its old slot, it would skip changes without an error.
    remove_all_slots(old)
    for tablespace in state.tablespaces:
        _move_version_dirs(old, _retired_dir(tablespace), tablespace)
        with suppress(FileNotFoundError):
            _retired_dir(tablespace).rmdir()
    marker.remove(old)


def _remove_server_files(old: PostgresCluster, state: UpgradeMarker) -> None:
    """Remove the data of a retired instance. The user's files, and the link to a separate WAL directory, remain."""
    entries = [entry for entry in old.data.iterdir() if configuration.is_server_file(entry.name)]
    auto_conf = old.data / configuration.AUTO_CONF
    entries += [auto_conf, old.data / MANAGED_CONFIG_NAME]
    kept = [] if old.is_debian_layout else [old.data / "PG_VERSION"]
    if node_values(split_lines(read_file(auto_conf))):  # A rollback needs them, such as the port to reach the primary.
        kept.append(auto_conf)
    if (wal := locations.separate_wal_dir(old.data)) is not None:
        entries += [entry for entry in wal.glob("*") if _WAL_FILES.fullmatch(entry.name)]
        kept.append(old.data / "pg_wal")
    for entry in entries:
        if entry not in kept:
            tools.remove_tree(entry)
    for tablespace in state.tablespaces:
        tools.remove_tree(_retired_dir(tablespace))
    control_data.set_marker(old, ReplicaMarkerKind.NONE)


def _move_version_dirs(old: PostgresCluster, source: Path, target: Path) -> None:
    for directory in version_directories(source, old.version):
        data_directories.ensure_private_dir(target, old.user)
        directory.rename(target / directory.name)
        for changed in (target, target.parent, source):
            sync_directory(changed)


def _retired_dir(tablespace: Path) -> Path:
    return locations.beside(tablespace, "before-upgrade")
