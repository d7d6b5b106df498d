"""Create and remove the empty instance of the new major version."""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.program_directories import find_bin_dir
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.restore.staging_area import version_directories
from hasys.resources.postgresql.upgrade import catalog_facts, configuration, locations, marker, tools
from hasys.resources.postgresql.upgrade.catalog_facts import CatalogFacts
from hasys.resources.postgresql.upgrade.locations import Locations
from hasys.resources.postgresql.upgrade.marker import Stage, UpgradeMarker
from hasys.resources.postgresql.upgrade.tools import Workspace
from hasys.util.files import is_directory, path_exists

CHECKSUMS_BY_DEFAULT_VERSION = 18


async def prepare(context: ReplicaContext, new: Locations) -> None:
    """Create the new instance in its final place. Raise ``PermanentError`` if that is not possible."""
    old, facts = context.cluster, await catalog_facts.query_facts(context)
    await old.threads.run(discard, old)
    await old.threads.run(check_vacant, new)
    tablespaces = tuple((await old.threads.run(locations.tablespace_dirs, old.data)).values())
    await old.threads.run(marker.write, old, UpgradeMarker(Stage.PREPARED, new, tablespaces=tablespaces))
    async with tools.workspace(context) as work:
        await create(work, new, facts)
        await sync(work, new.directories)


async def create(work: Workspace, new: Locations, facts: CatalogFacts) -> list[str]:
    """Run ``initdb`` and carry the configuration over, without syncing. Return the notes about changed settings."""
    old = work.context.cluster
    bin_dir = await old.threads.run(find_bin_dir, new.version)
    for directory in new.directories:
        await old.threads.run(tools.create_directory, directory, old.user)
    await work.run(bin_dir / "initdb", *initdb_arguments(new, facts))
    if new.config_dir != new.data:
        for name in ("postgresql.conf", "pg_hba.conf", "pg_ident.conf"):
            await old.threads.run((new.data / name).unlink)
    return await configuration.carry_over(work, new, bin_dir)


def initdb_arguments(new: Locations, facts: CatalogFacts) -> list[str]:
    """Return the arguments that make the new instance match the old one in everything that ``pg_upgrade`` compares."""
    args = [f"--pgdata={new.data}", f"--username={facts.superuser}", "--auth=reject", "--no-sync"]
    args += [f"--encoding={facts.encoding}", f"--lc-collate={facts.collate}", f"--lc-ctype={facts.ctype}"]
    args.append(f"--wal-segsize={facts.wal_segment_bytes >> 20}")
    if facts.has_checksums:
        args.append("--data-checksums")
    elif new.version >= CHECKSUMS_BY_DEFAULT_VERSION:
        args.append("--no-data-checksums")
    return [*args, *([f"--waldir={new.wal}"] if new.wal else [])]


async def sync(work: Workspace, directories: Iterable[Path]) -> None:
    """Make the files durable. Syncing their file systems is much faster than syncing each file."""
    await work.run("sync", "--file-system", "--", *directories)


def check_vacant(new: Locations) -> None:
    """Raise ``PermanentError`` if a directory of the new instance is in use."""
    if new.config_dir != new.data and path_exists(new.config_dir / "postgresql.conf"):
        raise PermanentError(
            msg(
                "major_upgrade.instance_exists",
                "the instance {name} exists already; if it is only the empty one that the package created, remove it "
                "with 'pg_dropcluster --stop {arguments}'",
                name=new.name,
                arguments=new.name.replace("/", " "),
            )
        )
    for directory in new.directories:
        if path_exists(directory) and (not is_directory(directory) or any(directory.iterdir())):
            raise PermanentError(
                msg(
                    "major_upgrade.directory_in_use",
                    "{path} is not empty, but the new instance needs it; move its contents elsewhere",
                    path=directory,
                )
            )


def discard(old: PostgresCluster) -> None:
    """Remove the new instance that was prepared for ``old``, if there is one.

    The caller must know that the store has not switched to that instance and no longer can.
    """
    state = marker.read(old)
    if state is None or state.stage is Stage.RETIRED:
        return
    restore_control_file(old)
    remove_files(state.new, state.tablespaces)
    marker.remove(old)


def restore_control_file(old: PostgresCluster) -> None:
    """Undo the rename by which ``pg_upgrade --link`` keeps the old instance from starting.

    This is safe as long as no client has used the new instance.
    """
    control, renamed = old.data / "global/pg_control", old.data / "global/pg_control.old"
    if path_exists(renamed) and not path_exists(control):
        renamed.rename(control)


def remove_files(instance: Locations, tablespaces: Iterable[Path]) -> None:
    """Remove the directories of an instance, its part of each tablespace, and hasys's files beside it."""
    for tablespace in tablespaces:
        for directory in version_directories(tablespace, instance.version):
            tools.remove_tree(directory)
    for directory in (*instance.directories, *locations.state_files(instance.data).values()):
        tools.remove_tree(directory)
    if instance.config_dir != instance.data:
        with suppress(OSError):  # Debian's tools list a version as long as its directory exists.
            instance.config_dir.parent.rmdir()
