"""Keep unlogged tables across the restart of a primary that was shut down cleanly.

hasys starts every server as a standby and then promotes it, to get a new timeline. PostgreSQL treats that as a recovery
and empties every relation that has an init fork. After a clean shutdown there is no WAL to replay and the relations are
intact, so their init forks are renamed until the promotion is over. ``<data directory>.unlogged`` exists meanwhile.

Any other use of the data must call :func:`restore_init_forks` first, so that PostgreSQL empties the relations after a
crash.
"""

import logging
import re
import sys
from collections.abc import Iterable
from pathlib import Path

from hasys.config.state import records
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.atomic_file_io import write_record
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.sql_session import session_options
from hasys.util import async_commands, commands
from hasys.util.files import path_exists, sync_directory

log = logging.getLogger(__name__)

REINDEX_TIMEOUT_SECONDS = 3600.0
"""How long the indexes of one database may delay a promotion."""
_SUFFIX = ".hasys"
_GIST_PAGE_ID = (0xFF81).to_bytes(2, sys.byteorder)
"""The last two bytes of every page of a GiST index."""
_SEQUENCE_MAGIC = (0x1717).to_bytes(4, sys.byteorder)
"""What the last eight bytes of a sequence's page begin with."""
_PAGE_HEADER_BYTES = 24
_DATA_FILE = re.compile(r"(\d+)(_fsm|_vm)?(\.\d+)?")
_REINDEX_SQL = """
do $$ declare name regclass; begin
  for name in select c.oid from pg_class c join pg_am a on a.oid = c.relam
    where c.relpersistence = 'u' and c.relkind = 'i' and a.amname = 'gist'
  loop execute format('reindex index %s', name); end loop;
end $$
"""
_OPTIONS = (
    "-c synchronous_commit=local"
    # A client that holds the table's lock may be waiting for a commit that only the end of the promotion releases.
    " -c lock_timeout=5s"
)


def hide_init_forks(cluster: PostgresCluster) -> None:
    """Hide a stopped server's init forks, so that its coming promotion does not empty the unlogged tables.

    They are hidden only if the server was shut down cleanly.
    """
    control = control_data.read_control(cluster)
    if control is None or not control.was_primary:  # Forks that an interrupted start has hidden are still intact.
        return
    restore_init_forks(cluster)
    if control.is_clean_shutdown:
        hide_complete_relations(cluster)


def hide_complete_relations(cluster: PostgresCluster) -> bool:
    """Hide all init forks and return True, unless there are none or some relation's data has been taken away."""
    forks = list_init_forks(cluster)
    if not forks or not all(path_exists(_main_fork_of(fork)) for fork in forks):
        return False
    write_record(_marker_path(cluster), None, cluster.user)
    for fork in forks:
        fork.rename(fork.with_suffix(_SUFFIX))
    _sync_directories(forks)
    return True


def restore_init_forks(cluster: PostgresCluster) -> list[Path]:
    """Give hidden init forks their names back, and return them."""
    if not has_hidden_forks(cluster):
        return []
    hidden, forks = _glob_relation_files(cluster, f"*_init{_SUFFIX}"), []
    for file in hidden:
        if path_exists(_main_fork_of(file)):
            forks.append(file.rename(file.with_suffix("")))
        else:  # A client dropped the relation right after the promotion.
            file.unlink()
    _sync_directories(hidden)
    records.remove(_marker_path(cluster))
    return forks


async def restore_unlogged_after_promotion(server: PostgresServer) -> None:
    """Restore the init forks of a server that was just promoted, and rebuild its unlogged GiST indexes.

    These indexes order their page splits by a counter that PostgreSQL resets in every recovery.
    """
    cluster = server.cluster
    for oid in await cluster.threads.run(
        lambda: {int(fork.parent.name) for fork in restore_init_forks(cluster) if _is_gist(fork)}
    ):
        name = await server.session.query_value("select datname from pg_database where oid = $1", oid)
        argv = [
            cluster.program("psql"),
            "-Xqw",
            "-h",
            str(cluster.socket_dir),
            "-p",
            str(cluster.port),
            "-U",
            server.login_role,
        ]
        environment = {"PGDATABASE": name, "PGOPTIONS": f"{session_options(cluster.version)} {_OPTIONS}"}
        try:
            await async_commands.run(
                [*argv, "-c", _REINDEX_SQL], timeout=REINDEX_TIMEOUT_SECONDS, environment=environment, cwd="/"
            )
        except commands.CommandError as error:
            log.warning(
                "%s: cannot rebuild the unlogged GiST indexes of database %s; run REINDEX on them: %s",
                cluster.name,
                name,
                error,
            )


def has_hidden_forks(cluster: PostgresCluster) -> bool:
    """Return whether :func:`hide_init_forks` has hidden init forks that are not restored yet."""
    return records.is_marked(_marker_path(cluster))


def has_unlogged_relations(cluster: PostgresCluster) -> bool:
    """Return whether the cluster has any unlogged relation."""
    return bool(list_init_forks(cluster))


def has_unlogged_contents(cluster: PostgresCluster) -> bool:
    """Return whether an unlogged table of a stopped server has any page, or an unlogged sequence has been used."""
    for fork in list_init_forks(cluster):
        if not path_exists(main := _main_fork_of(fork)):
            continue
        initial = fork.read_bytes()  # That of a table is empty. An index has nothing that its table lacks.
        if not initial and main.stat().st_size:
            return True
        if initial[-8:-4] == _SEQUENCE_MAGIC and main.read_bytes()[_PAGE_HEADER_BYTES:] != initial[_PAGE_HEADER_BYTES:]:
            return True
    return False


def list_init_forks(cluster: PostgresCluster) -> list[Path]:
    """Return the init forks of all databases and tablespaces, except hidden ones."""
    return _glob_relation_files(cluster, "*_init")


def list_unlogged_files(cluster: PostgresCluster) -> list[Path]:
    """Return the files that PostgreSQL deletes when it empties the unlogged relations."""
    forks = set(list_init_forks(cluster))
    files = (file for directory in {fork.parent for fork in forks} for file in directory.iterdir())
    return sorted(file for file in files if init_fork_of(file) in forks)


def init_fork_of(file: Path) -> Path | None:
    """Return the init fork that a relation's data file would have if it were unlogged, or None for any other file."""
    return file.with_name(f"{found[1]}_init") if (found := _DATA_FILE.fullmatch(file.name)) else None


def _main_fork_of(fork: Path) -> Path:
    return fork.with_name(fork.stem.removesuffix("_init"))


def _glob_relation_files(cluster: PostgresCluster, pattern: str) -> list[Path]:
    tablespaces = ("base", f"pg_tblspc/*/PG_{cluster.version}_*")
    return [file for tablespace in tablespaces for file in cluster.data.glob(f"{tablespace}/*/{pattern}")]


def _is_gist(fork: Path) -> bool:
    return fork.read_bytes().endswith(_GIST_PAGE_ID)


def _sync_directories(files: Iterable[Path]) -> None:
    for directory in {file.parent for file in files}:
        sync_directory(directory)


def _marker_path(cluster: PostgresCluster) -> Path:
    return cluster.data.with_name(f"{cluster.data.name}.unlogged")
