"""Enter and leave standalone mode. Both can be repeated after an interruption. The functions block.

The marker file exists for as long as any unit of a group does, and keeps hasys from starting. systemd and hasys
therefore never run the same group, whenever the machine loses power.
"""

import shutil
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from graphlib import CycleError, TopologicalSorter

from hasys.api.schema.adoption_records import adoption_phase
from hasys.api.schema.kinds import ref_of, unwrap_resource
from hasys.config import NodeConfig
from hasys.config.state import records
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import concat, msg
from hasys.model.data_restore import partly_restored_message
from hasys.model.errors import HasysError, Refused
from hasys.node.installation.systemd_unit_installer import is_service_installed, node_unit_name
from hasys.node.recovery import addresses
from hasys.node.restored_data import is_partly_restored
from hasys.node.standalone import database, generation, pooler, promotable, shutdown, units
from hasys.reconciler.cluster import persistent_object_cache
from hasys.resources.config_file.content_encoding import to_file_bytes
from hasys.resources.config_file.driver import desired_ownership
from hasys.resources.config_file.managed_file import ManagedFile, SyncAction, choose_sync_action, digest
from hasys.resources.postgresql.local_instance_discovery import find_cluster
from hasys.util import commands, dataclass_json, systemd
from hasys.util.files import PUBLIC_MODE, replace_file, sync_directory
from hasys.util.role_lock import RoleLock
from hasys.v1 import objects_pb2 as pb


@dataclass(frozen=True, slots=True)
class Record:
    """The content of the marker file. The field names are its JSON keys."""

    groups: tuple[str, ...] = ()
    units: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    """The paths of the units and drop-ins, relative to the unit directory."""
    databases: tuple[str, ...] = ()
    is_prepared: bool = False
    """Whether the data and the units are ready, so that the services may be running."""


@dataclass(frozen=True, slots=True)
class StandalonePlan:
    """What would run in standalone mode."""

    groups: Sequence[pb.Group]
    resources: Sequence[pb.Object]
    unit_set: units.UnitSet


def read_record(config: NodeConfig) -> Record | None:
    """Return the record, or None if the node is not in standalone mode."""
    try:
        return records.read(config.standalone_marker, dataclass_json.parser(Record), records.IfRemoved.REFUSE)
    except records.Damaged as error:
        raise Refused(concat(config.standalone_marker, ": ", str(error))) from None


def plan_standalone(
    config: NodeConfig, also: Sequence[str] = (), is_probe_usable: Callable[[Sequence[str]], bool] = bool
) -> StandalonePlan:
    """Plan for the groups of this node that are not stopped, and those in ``also``. Raises ``Refused``."""
    if not systemd.is_running() or RoleLock(config.run_dir, "supervisor").is_held():
        raise Refused(
            msg(
                "standalone.needs_systemd", "standalone mode requires systemd, and 'hasys node run' must not be running"
            )
        )
    objects = persistent_object_cache.read_objects(config)
    groups = {o.group.metadata.name: o.group for o in objects if _can_run(o.group, config.name)}
    if unknown := [name for name in also if name not in groups]:
        raise Refused(
            msg("standalone.unknown_group", "{node} has no group {group}", node=config.name, group=unknown[0])
        )
    result, chosen, resources = units.UnitSet(), list[pb.Group](), list[pb.Object]()
    render = partial(_render_server, config, objects, result)
    for name in _order_groups(groups, objects):
        if (group := groups.get(name)) is None:
            continue
        members = [o for o in objects if (item := unwrap_resource(o)) is not None and item.metadata.group == name]
        if obstacle := _find_obstacle(group, members, is_named=name in also):
            result.omissions.append(
                msg("standalone.group_omitted", "{group} will not run: {reason}", group=name, reason=obstacle)
            )
            continue
        units.render_group(result, config.cluster, config.name, group, members, render, is_probe_usable)
        chosen.append(group)
        resources += members
    if not chosen:
        nothing = msg(
            "standalone.no_groups",
            "{path} has no group that can run on {node}",
            path=config.object_cache_file,
            node=config.name,
        )
        raise Refused(next(iter(result.omissions), nothing))
    return StandalonePlan(chosen, resources, result)


def _order_groups(groups: Mapping[str, pb.Group], objects: Sequence[pb.Object]) -> list[str]:
    needs = {name: group.spec.needs for name, group in groups.items()}
    with_poolers = TopologicalSorter(needs)
    for item in (obj.pooler for obj in objects if obj.HasField("pooler")):
        with_poolers.add(item.metadata.group, item.spec.database_group)
    try:
        return list(with_poolers.static_order())
    except CycleError:
        return list(TopologicalSorter(needs).static_order())


def _can_run(group: pb.Group, node: str) -> bool:
    is_managed = (phase := adoption_phase(group)) is None or phase.is_managed
    is_own = not group.metadata.owner and not group.metadata.HasField("deleting")
    return is_managed and is_own and any(entry.name == node for entry in group.spec.nodes)


def _find_obstacle(group: pb.Group, members: Sequence[pb.Object], *, is_named: bool) -> str:
    if is_partly_restored(group, members):
        return partly_restored_message(group.metadata.name)
    if group.status.assignment.stopped and not is_named:
        return msg("standalone.group_stopped", "it was stopped; name it in the command to start it too")
    try:
        for item in (obj.postgresql for obj in members if obj.HasField("postgresql")):
            database.check_usable(find_cluster(item.spec.cluster), group.status.copies[item.metadata.name].system)
        for resource in (obj.ocf_resource for obj in members if promotable.is_supported(obj.ocf_resource.spec)):
            promotable.render_service(resource, "", {})  # Its agent or its secrets can be missing.
    except (HasysError, OSError) as error:
        return str(error)
    return ""


def _render_server(
    config: NodeConfig, objects: Sequence[pb.Object], earlier: units.UnitSet, obj: pb.Object, variables: dict[str, str]
) -> Sequence[str]:
    if obj.HasField("postgresql"):
        spec = obj.postgresql.spec
        return database.render_service(find_cluster(spec.cluster), has_backups=spec.HasField("backup"))
    if obj.HasField("pooler") and pooler.database_unit(config, obj.pooler) in earlier.files:
        return pooler.render_service(config, obj.pooler, objects)
    if promotable.is_supported(obj.ocf_resource.spec):
        return promotable.render_service(obj.ocf_resource, config.name, variables)
    return ()


def enter(config: NodeConfig, plan: StandalonePlan) -> Record:
    """Stop hasys for good, and prepare the data and the units. Call :func:`start` next."""
    previous = read_record(config) or Record()
    for obj in plan.resources:
        if promotable.is_supported(obj.ocf_resource.spec):
            promotable.check_applied(obj.ocf_resource)
    _stop_units(config, previous)
    databases = [obj.postgresql for obj in plan.resources if obj.HasField("postgresql")]
    record = Record(
        groups=tuple(plan.unit_set.units),
        units=tuple(unit for names in plan.unit_set.units.values() for unit in names),
        files=tuple(dict.fromkeys((*previous.files, *plan.unit_set.files))),
        databases=tuple(dict.fromkeys((*previous.databases, *(item.spec.cluster for item in databases)))),
    )
    for unit in shutdown.list_node_units(config):
        drop_in = systemd.UNIT_DIR / f"{unit}.d" / units.DROP_IN_NAME
        systemd.block_start(drop_in, units.HEADER, marker=str(config.standalone_marker).replace("%", "%%"))
    records.write(config.standalone_marker, dataclass_json.encode(record))
    systemd.reload()
    shutdown.shut_down(config, persistent_object_cache.read_objects(config))
    groups = {group.metadata.name: group for group in plan.groups}
    for item in databases:
        highest = groups[item.metadata.group].status.copies[item.metadata.name].number
        database.open_for_writing(find_cluster(item.spec.cluster), highest)
    for obj in plan.resources:
        if obj.config_file.spec.content:
            _write_config_file(obj.config_file.spec)
    # A database can have changed its timeline until hasys stopped.
    files = plan_standalone(config, record.groups, _passes_now).unit_set.files
    if holders := addresses.find_other_holders(plan.resources, config.me):  # It was no proxy that failed a probe.
        raise Refused(min(holders.values()))
    for name, text in plan.unit_set.files.items():
        (path := systemd.UNIT_DIR / name).parent.mkdir(mode=0o755, exist_ok=True)
        replace_file(
            path, files.get(name, text).encode(), 0o600 if path.name == units.ENVIRONMENT_NAME else PUBLIC_MODE
        )
    records.write(config.standalone_marker, dataclass_json.encode(record := replace(record, is_prepared=True)))
    return record


def _passes_now(probe: Sequence[str]) -> bool:
    """Return whether a probe finds the address free. Where a proxy answers for every address, it never would."""
    return not commands.run(("env", *probe), timeout=systemd.TIMEOUT_SECONDS, check=False).status


def _write_config_file(spec: pb.ConfigFileSpec) -> None:
    file, content = ManagedFile(spec.path), to_file_bytes(spec.content, spec.encoding)
    current = file.read()
    action = choose_sync_action(current.digest, current.written_digest, digest(content))
    # A missing directory is on a disk of the group, which has the file already.
    if action in (SyncAction.WRITE, SyncAction.BACK_UP_AND_WRITE) and file.path.parent.is_dir():
        file.write(content, desired_ownership(spec), keep_backup=current.content is not None)


def start(config: NodeConfig, record: Record) -> None:
    """Enable and start the units, and announce the addresses. Raise ``Refused`` naming the units that have failed."""
    if not record.units:
        return
    systemd.control("enable", "--", *record.units)
    sync_directory(systemd.UNIT_DIR / "multi-user.target.wants")
    errors = _configure_poolers(config, record)
    systemd.control("start", "--", *record.units, check=False, timeout=units.JOB_TIMEOUT_SECONDS)
    addresses.announce(persistent_object_cache.read_objects(config), config.name)
    if errors:
        raise Refused(errors[0])
    if failed := [unit for unit in record.units if not systemd.is_active(unit)]:
        raise Refused(
            msg(
                "standalone.units_failed",
                "these units did not start: {names}; see 'journalctl -u {unit}', fix the cause, and repeat the command",
                names=", ".join(failed),
                unit=failed[0],
            )
        )


def _configure_poolers(config: NodeConfig, record: Record) -> list[str]:
    """Start the database of each pooler, and copy its roles. Return the errors, which must not stop other groups."""
    objects, errors = persistent_object_cache.read_objects(config), list[str]()
    for item in (obj.pooler for obj in objects if obj.HasField("pooler")):
        unit = units.unit_name(config.cluster, item.metadata.group, item.metadata.name)
        if unit in record.units and (server := pooler.database_unit(config, item)) in record.units:
            try:
                systemd.control("start", server, timeout=units.JOB_TIMEOUT_SECONDS)
                pooler.write_files(config, item, objects)
                systemd.control("try-reload-or-restart", unit)
            except (HasysError, OSError) as error:
                errors.append(concat(unit, ": ", error))
    return errors


def list_complete_groups(config: NodeConfig, record: Record) -> list[str]:
    """Return the groups of which every resource has a unit. The others may have data that is newer elsewhere."""
    refs = (ref_of(obj) for obj in persistent_object_cache.read_objects(config) if unwrap_resource(obj) is not None)
    partial_groups = {r.group for r in refs if units.unit_name(config.cluster, r.group, r.name) not in record.units}
    return [name for name in record.groups if name not in partial_groups]


def leave(config: NodeConfig, record: Record, prevailing: Collection[str]) -> bool:
    """Stop and remove the units, and start hasys.

    Return whether this node's data of the groups in ``prevailing`` now replaces that of any member that returns.
    """
    if not is_service_installed(config):
        raise Refused(
            msg(
                "standalone.not_installed",
                "first run 'hasys install --config {path} --apply'",
                path=shell_word(config.path),
            )
        )
    clusters = [find_cluster(name) for name in record.databases]
    records.write(config.standalone_marker, dataclass_json.encode(replace(record, is_prepared=False)))
    _stop_units(config, record)
    for cluster in clusters:
        database.close(cluster)
    for resource in (obj.ocf_resource for obj in persistent_object_cache.read_objects(config)):
        if promotable.is_supported(resource.spec) and resource.metadata.group in record.groups:
            promotable.note_own_writes(config.data_dir, resource)
    is_decided = generation.schedule(config, prevailing)
    for unit in record.units:
        shutil.rmtree(pooler.directory_of(unit), ignore_errors=True)
    for name in record.files:
        systemd.remove_drop_in(systemd.UNIT_DIR / name)
    sync_directory(systemd.UNIT_DIR)
    records.remove(config.standalone_marker)
    for unit in shutdown.list_node_units(config):
        systemd.remove_drop_in(systemd.UNIT_DIR / f"{unit}.d" / units.DROP_IN_NAME)
    systemd.enable_and_start(node_unit_name(config))
    return is_decided


def _stop_units(config: NodeConfig, record: Record) -> None:
    if not (present := [unit for unit in record.units if (systemd.UNIT_DIR / unit).exists()]):
        return
    systemd.control("disable", "--", *present)
    cached = (obj.ocf_resource for obj in persistent_object_cache.read_objects(config))
    resources = {units.unit_name(config.cluster, item.metadata.group, item.metadata.name): item for item in cached}
    for unit in reversed(present):
        if unit in resources and promotable.is_supported(resources[unit].spec):
            promotable.save_and_stop(resources[unit])
        systemd.control("stop", unit, timeout=units.JOB_TIMEOUT_SECONDS)
    # systemctl waits only for the units that it is given.
    suffix = f".d/{units.DROP_IN_NAME}"
    services = [name.removesuffix(suffix) for name in record.files if name.endswith(suffix)]
    systemd.control("stop", "--", *present, *filter(systemd.is_active, services), timeout=units.JOB_TIMEOUT_SECONDS)
    systemd.control("reset-failed", "--", *present, check=False)
