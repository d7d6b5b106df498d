"""Copy the files of a stopped server into a directory in which an administrator can start and read them.

The result shares nothing with the replica. It has its own WAL, tablespaces and settings, and it neither archives,
replicates nor listens on the network.
"""

import os
from pathlib import Path

from hasys.config.state.quarantine import can_link, copy_tree, disk_usage, link_tree
from hasys.resources.postgresql import control_data, data_directories, standby_required_limits
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.util.files import is_directory

PORT = 55432
_REPLACED = ("postgresql.conf", "postgresql.auto.conf", "pg_hba.conf", "pg_ident.conf")
_REMOVED = ("standby.signal", "recovery.signal", "tablespace_map")
_SETTINGS = {
    "listen_addresses": "",
    "port": PORT,
    "unix_socket_directories": "/tmp",  # noqa: S108  # PostgreSQL's default. An entry's path may be too long.
    "default_transaction_read_only": "on",
    "autovacuum": "off",
    "max_logical_replication_workers": 0,  # A subscription would consume changes that the primary needs.
    "wal_level": "logical",  # Otherwise the server does not start with a logical slot.
    "hot_standby": "off",  # No connection sees the data before all WAL is replayed.
    "restore_command": "/bin/false",
}
_INSTRUCTIONS = """\
This is the PostgreSQL data directory {source} as it was before hasys rewound or replaced it.
The server below is read-only, has no network port, and does not touch the replica or the WAL archive.
Run these commands as the user {user}, in this directory:

  {programs}/pg_ctl -D data -l data/server.log start
  {programs}/psql -h /tmp -p {port} -d postgres
  {programs}/pg_ctl -D data stop

The server accepts connections once it has replayed its WAL. Use pg_dump or \\copy to extract the rows that you need.
"""


def required_space(cluster: PostgresCluster, link_to: Path | None = None) -> int:
    """Return the bytes that :func:`create` needs. Directories that can be hard-linked to ``link_to`` need none."""
    sources = source_directories(cluster).values()
    return sum(disk_usage(source) for source in sources if link_to is None or not can_link(source, link_to))


def create(cluster: PostgresCluster, target: Path, timeline: int | None, *, link: bool = False) -> None:
    """Copy a stopped cluster into the empty directory ``target``, where an administrator can start it.

    A standby is recovered along ``timeline``, if that is known. With ``link``, files are hard-linked where possible,
    and the caller must then remove the cluster's files without changing them.
    """
    for name, source in source_directories(cluster).items():
        (link_tree if link else copy_tree)(source, target / name)
    make_standalone(cluster, target, timeline, cluster.data)


def make_standalone(cluster: PostgresCluster, target: Path, timeline: int | None, source: Path) -> None:
    """Give the files in ``target``, which were copied or moved from ``source``, their own settings and instructions."""
    data = target / "data"
    for path in _wal_and_tablespace_links(data):  # They still lead to the directories of the replica.
        path.unlink()
        path.symlink_to(os.path.relpath(target / _directory_name_for_link(path), path.parent))
    data_directories.ensure_private_dir(data, cluster.user)
    _write_standalone_config(cluster, data, timeline)
    text = _INSTRUCTIONS.format(source=source, user=cluster.user, programs=cluster.bin_dir, port=PORT)
    write_file(target / "README", text, cluster.user, 0o644)


def restore_original_config(data: Path) -> None:
    """Give a copy of a standalone data directory its own settings back. It has no signal file afterwards."""
    for name in (*_REPLACED, *_REMOVED):
        (data / name).unlink(missing_ok=True)
        if name in _REPLACED and os.path.lexists(data / f"{name}.original"):
            (data / f"{name}.original").rename(data / name)
        (data / f"{name}.original").unlink(missing_ok=True)


def source_directories(cluster: PostgresCluster) -> dict[str, Path]:
    """Return the directories of the cluster by their names in the result."""
    linked = {
        _directory_name_for_link(link): link.resolve()
        for link in _wal_and_tablespace_links(cluster.data)
        if is_directory(link)
    }
    return {"data": cluster.data.resolve(), **linked}


def _directory_name_for_link(link: Path) -> str:
    return "wal" if link.name == "pg_wal" else f"tablespace-{link.name}"


def _wal_and_tablespace_links(data: Path) -> list[Path]:
    return [path for path in (data / "pg_wal", *sorted(data.glob("pg_tblspc/*"))) if path.is_symlink()]


def _write_standalone_config(cluster: PostgresCluster, data: Path, timeline: int | None) -> None:
    for name in (*_REPLACED, *_REMOVED):
        if os.path.lexists(data / name):
            (data / name).rename(data / f"{name}.original")
    slots = len(list(data.glob("pg_replslot/*")))
    # Origins count too.
    settings = {**_SETTINGS, **standby_required_limits.required_limits(cluster), "max_replication_slots": slots + 100}
    control = control_data.read_control(cluster)
    # A former primary needs only crash recovery. Archive recovery would empty its unlogged tables.
    if control is not None and not control.was_primary:
        settings["recovery_target_timeline"] = timeline or "current"
        write_file(data / "recovery.signal", "", cluster.user)
    write_file(
        data / "postgresql.conf", "".join(f"{name} = '{value}'\n" for name, value in settings.items()), cluster.user
    )
    write_file(data / "pg_hba.conf", f"local all {cluster.user} peer\n", cluster.user)
    write_file(data / "pg_ident.conf", "", cluster.user)
