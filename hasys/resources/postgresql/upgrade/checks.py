"""Check on one node, while the database keeps running, that an upgrade can succeed there."""

import shutil
from pathlib import Path

from hasys.config.state.quarantine import has_space
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.major_upgrade_steps import StepRequest
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.backup.setup_checks import check_supported
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.program_directories import find_bin_dir
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.server import extract_error
from hasys.resources.postgresql.upgrade import catalog_facts, locations, marker, new_instance, pg_upgrade, tools
from hasys.resources.postgresql.upgrade.catalog_facts import CatalogFacts
from hasys.resources.postgresql.upgrade.locations import Locations
from hasys.resources.postgresql.upgrade.tools import ToolFailed, Workspace
from hasys.util.files import nearest_existing, path_exists

LOGICAL_STATE_VERSION = 17
"""The first version from which ``pg_upgrade`` carries over logical slots and the state of subscriptions."""


async def check_node(context: ReplicaContext, request: StepRequest, local_node: Peer) -> list[str]:
    """Return the notes for the administrator. Raise ``PermanentError`` with the first obstacle."""
    old, is_primary = context.cluster, context.status.state is ReplicaState.PRIMARY
    if request.version <= old.version:
        raise PermanentError(
            msg(
                "major_upgrade.not_newer",
                "the database uses PostgreSQL {current}, so {version} is not a newer major version",
                current=old.version,
                version=request.version,
            )
        )
    new = await old.threads.run(locations.derive, old, request.version, request.data_directory)
    await old.threads.run(_check_programs, new.version)
    if context.get_spec().HasField("backup"):  # Otherwise the new version could not archive its WAL.
        await check_supported(old, new.version)
    facts = await catalog_facts.query_facts(context)
    await old.threads.run(check_directories, old, new, request)
    if request.copy or not is_primary:
        await old.threads.run(check_space, new.data, facts.size_bytes)
    notes = check_primary(facts, old.version, accept_slot_loss=request.accept_slot_loss) if is_primary else []
    libraries = await catalog_facts.query_libraries(context, local_node.host, facts)
    async with tools.workspace(context) as work:
        scratch = scratch_locations(work, new.version)
        notes += await new_instance.create(work, scratch, facts)
        await _load_libraries(work, scratch, libraries)
    return notes


def check_primary(facts: CatalogFacts, old_version: int, *, accept_slot_loss: bool) -> list[str]:
    """Return the notes about the primary's slots and subscriptions. Raise ``PermanentError`` with an obstacle."""
    if facts.prepared_transactions:
        raise PermanentError(
            msg(
                "major_upgrade.prepared_transactions",
                "pg_upgrade cannot carry over prepared transactions; commit or roll back those in pg_prepared_xacts",
            )
        )
    notes = _check_logical_slots(facts, old_version, accept_slot_loss=accept_slot_loss)
    if physical := [slot.name for slot in facts.slots if not slot.logical]:
        notes.append(
            msg(
                "major_upgrade.physical_slots",
                "the consumers of the physical slots {names} need the new version and a new base backup",
                names=", ".join(physical),
            )
        )
    if facts.subscriptions and old_version < LOGICAL_STATE_VERSION:
        notes.append(
            msg(
                "major_upgrade.subscriptions",
                "pg_upgrade disables the subscriptions {names} and forgets their position; resynchronize them "
                "afterwards",
                names=", ".join(facts.subscriptions),
            )
        )
    return notes


def _check_logical_slots(facts: CatalogFacts, old_version: int, *, accept_slot_loss: bool) -> list[str]:
    slots = [slot for slot in facts.slots if slot.logical]
    if old_version >= LOGICAL_STATE_VERSION:
        if idle := [slot.name for slot in slots if not slot.active]:
            raise PermanentError(
                msg(
                    "major_upgrade.idle_slots",
                    "pg_upgrade needs every logical slot to be fully consumed, but {names} has no consumer; connect "
                    "the consumer or drop the slot",
                    names=", ".join(idle),
                )
            )
        return []
    if not slots:
        return []
    loss = msg(
        "major_upgrade.slots_lost",
        "pg_upgrade cannot carry over the logical slots {names} from PostgreSQL {version}, so their consumers must "
        "be resynchronized",
        names=", ".join(slot.name for slot in slots),
        version=old_version,
    )
    if not accept_slot_loss:
        raise PermanentError(msg("major_upgrade.accept_slot_loss", "{reason}; add --accept-slot-loss", reason=loss))
    return [loss]


def check_space(directory: Path, needed: int) -> None:
    """Raise ``PermanentError`` unless a copy of the database fits where ``directory`` would be created."""
    if not has_space(directory, needed):
        existing = nearest_existing(directory)
        raise PermanentError(
            msg(
                "major_upgrade.no_space",
                "a second copy of the database needs {needed} and a reserve, but {path} has only {free} free",
                needed=format_bytes(needed),
                path=existing,
                free=format_bytes(shutil.disk_usage(existing).free),
            )
        )


def scratch_locations(work: Workspace, version: int) -> Locations:
    """Return the locations of a temporary instance of the new version, in the layout of the old instance."""
    data = work.directory / "new"
    config_dir = work.directory / "config" if work.context.cluster.is_debian_layout else data
    return Locations(str(data), version, data, config_dir)


def _check_programs(version: int) -> None:
    if not path_exists(program := find_bin_dir(version) / "pg_upgrade"):
        raise PermanentError(
            msg(
                "major_upgrade.no_pg_upgrade",
                "{path} does not exist; install the package that contains it",
                path=program,
            )
        )


def check_directories(old: PostgresCluster, new: Locations, request: StepRequest) -> None:
    """Raise ``PermanentError`` unless the new instance can be created where deleting the old one leaves it intact."""
    if old.name.startswith("/") and old.is_debian_layout:  # That directory may hold any other files, even the data.
        raise PermanentError(
            msg(
                "major_upgrade.separate_configuration",
                "this command needs Debian's layout or postgresql.conf in the data directory, but {config} is outside "
                "{path}; remove the group, run pg_upgrade yourself, and create the group again",
                config=old.config,
                path=old.data,
            )
        )
    if (state := marker.read(old)) is None or state.new != new:  # What an earlier attempt has left is replaced.
        new_instance.check_vacant(new)
    parents = [path for path in (old.data, old.config.parent) if new.data.resolve().is_relative_to(path.resolve())]
    if parents or not (locations.is_same_file_system(old.data, new.data) or (request.copy and request.data_directory)):
        raise PermanentError(
            msg(
                "major_upgrade.other_file_system",
                "the new data directory {new} must be outside {old} and on the same file system; choose it with "
                "--data-directory, and add --copy for another file system",
                new=new.data,
                old=parents[0] if parents else old.data,
            )
        )
    wal = locations.separate_wal_dir(old.data)
    pairs = [(directory, directory.parent) for directory in locations.tablespace_dirs(old.data).values()]
    for directory, neighbor in (*pairs, *([(wal, new.wal)] if wal and new.wal else [])):
        if directory.is_relative_to(old.data.resolve()) or not locations.is_same_file_system(directory, neighbor):
            raise PermanentError(
                msg(
                    "major_upgrade.no_room_beside",
                    "the upgrade needs a directory beside {path}, so that path must be neither a mount point nor "
                    "inside the data directory; move its files to a subdirectory of a mount point",
                    path=directory,
                )
            )


async def _load_libraries(work: Workspace, scratch: Locations, libraries: list[str]) -> None:
    """Start the new version with the user's configuration, and load the libraries that the databases need."""
    bin_dir = await work.context.cluster.threads.run(find_bin_dir, scratch.version)
    settings = pg_upgrade.server_settings(work, scratch.version, scratch.data, scratch.config_dir / "postgresql.conf")
    options = pg_upgrade.as_options(settings | {"exit_on_error": "on", "fsync": "off"})
    statements = ["load '" + library.replace("'", "''") + "';" for library in libraries]
    try:
        await work.run(
            bin_dir / "postgres", "--single", "-D", scratch.data, *options, "template1", statements=statements
        )
    except ToolFailed as error:
        raise PermanentError(
            msg(
                "major_upgrade.cannot_load",
                "PostgreSQL {version} cannot run with the settings and extensions of this database: {output}; install "
                "the extensions for the new version, or correct the setting",
                version=scratch.version,
                output=extract_error(error.output),
            )
        ) from None
